//! Carries out and prints the step for each key that differs.

use std::collections::BTreeMap;
use std::io::{self, Write};

use futures_util::stream::{FuturesOrdered, StreamExt};
use kvorum_client::{Client, Error, EtcdError};
use tonic::Code;

use super::listing::{self, Listing};
use super::step::{Options, Outcome, Step};
use super::{REPEAT, REPEAT_PREVIEW};
use crate::commands::output;
use crate::failure::{Failure, Result};
use crate::go::json::Object;
use crate::go::quote::quoted;
use crate::output::Printer;

/// The number of writes in flight.
const WRITES_MAX: usize = 32;

/// The most bytes of steps that are planned before the first of them is taken, if the undo deletes keys.
const PLAN_BYTES_MAX: usize = 64 << 20;

/// The most bytes of refused steps that wait for a second try. Further ones are reported at once.
const POSTPONED_BYTES_MAX: usize = 64 << 20;

/// The steps of one undo.
pub struct Walk<'a> {
    client: &'a Client,
    printer: Printer,
    options: Options,
    walked: Walked,
    /// The refused steps. They are tried again at the end, because a later step may shrink a value under the same quota.
    postponed: Vec<Step>,
    /// The bytes that may still be postponed.
    spare_bytes: usize,
}

/// The result of all steps.
#[derive(Default)]
pub struct Walked {
    /// The number of keys with each outcome.
    pub counts: BTreeMap<Outcome, u64>,
    pub first_refusal: Option<Error>,
    /// The first error of standard output. It does not stop the writes.
    pub output_error: Option<io::Error>,
}

impl<'a> Walk<'a> {
    pub fn new(client: &'a Client, printer: Printer, options: Options) -> Walk<'a> {
        let walked = Walked::default();
        Walk {
            client,
            printer,
            options,
            walked,
            postponed: Vec::new(),
            spare_bytes: POSTPONED_BYTES_MAX,
        }
    }

    /// Walks both listings to their ends: it plans some steps, takes them, and repeats that.
    ///
    /// An undo that deletes keys plans as many steps as it can. A compaction may end the listings at any moment, and the deletes
    /// alone would leave the prefix with neither its earlier keys nor its newer ones.
    pub async fn run(&mut self, mut earlier: Listing, mut present: Listing) -> Result {
        let deletes = self.options.writes && self.options.deletes_newer;
        let mut plan = Vec::new();
        let mut plan_bytes = 0;
        while let Some((was, is)) = listing::next_pair(&mut earlier, &mut present).await? {
            let Some(step) = Step::between(was, is) else { continue };
            plan_bytes += step.bytes();
            plan.push(step);
            let is_full =
                if deletes { plan_bytes >= PLAN_BYTES_MAX } else { plan.len() == WRITES_MAX };
            if is_full {
                self.take_plan(std::mem::take(&mut plan), deletes).await?;
                plan_bytes = 0;
            }
        }
        self.take_plan(plan, deletes).await
    }

    /// The deletes come first, because the earlier keys may fit a quota only without the newer ones. All steps end before the
    /// next page is read, so none waits unpolled for its deadline.
    async fn take_plan(&mut self, plan: Vec<Step>, deletes: bool) -> Result {
        let (first, others): (Vec<_>, Vec<_>) =
            plan.into_iter().partition(|step| deletes && step.is_newer());
        for steps in [first, others] {
            let mut steps = steps.into_iter().peekable();
            while steps.peek().is_some() {
                self.take_steps(steps.by_ref().take(WRITES_MAX).collect()).await?;
            }
        }
        Ok(())
    }

    /// Tries the refused steps once more.
    pub async fn finish(mut self) -> Result<Walked> {
        self.spare_bytes = 0;
        while !self.postponed.is_empty() {
            let steps = self.postponed.drain(..self.postponed.len().min(WRITES_MAX)).collect();
            self.take_steps(steps).await?;
        }
        Ok(self.walked)
    }

    async fn take_steps(&mut self, steps: Vec<Step>) -> Result {
        let Walk { client, options, .. } = *self;
        let run = async |step: Step| (step.run(client, options).await, step);
        let mut running: FuturesOrdered<_> = steps.into_iter().map(run).collect();
        while let Some((result, step)) = running.next().await {
            match result {
                Ok(Outcome::Same) => {}
                Ok(outcome) => self.report(&step, outcome, None),
                Err(error) if !is_refusal(&error) => return Err(step_failed(&step.key, &error)),
                Err(_) if step.bytes() <= self.spare_bytes => {
                    self.spare_bytes -= step.bytes();
                    self.postponed.push(step);
                }
                Err(error) => {
                    self.report(&step, Outcome::Refused, Some(&error));
                    self.walked.first_refusal.get_or_insert(error);
                }
            }
        }
        Ok(())
    }

    fn report(&mut self, Step { key, .. }: &Step, outcome: Outcome, error: Option<&Error>) {
        let error = error.map(ToString::to_string).unwrap_or_default();
        let line = if self.printer.is_json() {
            Object::new()
                .bytes("key", key)
                .text("outcome", outcome.name())
                .text("error", &error)
                .finish()
        } else {
            let cause = if error.is_empty() { error } else { format!(" ({error})") };
            format!("{}: {}{cause}", quoted(key), outcome.text(self.options.writes))
        };
        if let Err(error) = writeln!(output(), "{line}") {
            self.walked.output_error.get_or_insert(error);
        }
        *self.walked.counts.entry(outcome).or_default() += 1;
    }
}

/// True if the cluster has answered that it does not take this key, as for a quota, a size or a permission. Other keys may
/// still be taken. After any other error, the cluster may be down.
fn is_refusal(error: &Error) -> bool {
    let codes =
        [Code::ResourceExhausted, Code::InvalidArgument, Code::PermissionDenied, Code::NotFound];
    codes.contains(&error.code())
}

fn step_failed(key: &[u8], error: &Error) -> Failure {
    let advice = match error.etcd() {
        // A step reads no other old revision than that of `--unchanged-since`.
        Some(EtcdError::Compacted) => REPEAT_PREVIEW,
        _ => REPEAT,
    };
    Failure::error(format!("{}: {error}; {advice}", quoted(key)))
}
