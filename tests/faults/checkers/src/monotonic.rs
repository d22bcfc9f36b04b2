//! Checks that the revisions in one member's responses never go back, neither while it runs nor across a restart.
//!
//! ```text
//! put  at 1  -> revision 7     [1..2]
//!                                      member 1 is killed, and starts again
//! read at 1  -> revision 6     [3..4]   refused: it was asked after revision 7 had been told
//! ```
//!
//! - Only responses with a revision in the header count. The header names the store's newest revision, also for a read
//!   of the past.
//! - Responses to concurrent requests may come in any order.
//! - Another member may be older. A client that reads serializably accepts that.

use std::collections::BTreeMap;

use crate::fault::Fault;
use crate::history::{History, Moment, Op};

/// The rule that was broken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rule {
    /// A member answers at the newest revision that it has told any client, or at a later one.
    NeverBack,
}

/// A response of a member: its time, its revision and its request.
type Answer<'a> = (Moment, i64, &'a Op);

/// Checks the responses of each member. Reports only the first fault of each member.
pub fn check(history: &History) -> Vec<Fault<Rule>> {
    let mut members: BTreeMap<u64, Vec<Answer<'_>>> = BTreeMap::new();
    for op in &history.ops {
        if let (Some(end), Some(revision)) = (op.end, op.output.revision()) {
            members.entry(op.member).or_default().push((end, revision, op));
        }
    }
    members.into_values().filter_map(first_back).collect()
}

/// Finds the first request that was answered at an older revision than a response before its call.
fn first_back(mut answers: Vec<Answer<'_>>) -> Option<Fault<Rule>> {
    answers.sort_by_key(|(end, ..)| *end);
    let mut asked = answers.clone();
    asked.sort_by_key(|(.., op)| op.call);
    let mut ended = answers.into_iter().peekable();
    let mut newest: Option<Answer<'_>> = None;
    for (_, revision, op) in asked {
        while let Some(answer) = ended.next_if(|(end, ..)| *end < op.call) {
            newest = newest.filter(|(_, newest, _)| *newest >= answer.1).or(Some(answer));
        }
        if let Some((_, reported, before)) = newest.filter(|(_, reported, _)| *reported > revision)
        {
            let what = format!("answered at revision {revision} after revision {reported}");
            return Some(Fault::new(Rule::NeverBack, what).between([before, op]));
        }
    }
    None
}

#[cfg(test)]
#[path = "monotonic_tests.rs"]
mod tests;
