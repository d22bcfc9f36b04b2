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

/// The most bytes of keys and values that wait for the deletes, and of refused ones that wait for a second try. Further steps are
/// taken, or reported, at once.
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

    /// Walks both listings to their ends. With deletes, the other steps wait in memory until those are done.
    ///
    /// The waiting steps are taken even if the walk fails: after a compaction, nothing else has their values.
    pub async fn run(&mut self, earlier: Listing, present: Listing) -> Result {
        let mut waiting = Vec::new();
        let walked = self.walk(earlier, present, &mut waiting).await;
        while !waiting.is_empty() {
            self.take_steps(waiting.drain(..waiting.len().min(WRITES_MAX)).collect()).await?;
        }
        walked
    }

    async fn walk(
        &mut self,
        mut earlier: Listing,
        mut present: Listing,
        waiting: &mut Vec<Step>,
    ) -> Result {
        let deletes_first = self.options.writes && self.options.deletes_newer;
        let mut waiting_bytes = 0;
        let mut steps = Vec::new();
        while let Some((was, is)) = listing::next_pair(&mut earlier, &mut present).await? {
            let Some(step) = Step::between(was, is) else { continue };
            if deletes_first && !step.is_newer() && waiting_bytes < POSTPONED_BYTES_MAX {
                waiting_bytes += step.bytes();
                waiting.push(step);
                continue;
            }
            steps.push(step);
            // All of them end before the next page is read, so none waits unpolled for its deadline.
            if steps.len() == WRITES_MAX {
                self.take_steps(std::mem::take(&mut steps)).await?;
            }
        }
        self.take_steps(steps).await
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
