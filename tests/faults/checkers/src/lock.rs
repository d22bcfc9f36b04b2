//! Checks locks and their fencing tokens.
//!
//! A lock of etcd is a queue of keys on leases. A client that is told that it holds the lock may have lost it already,
//! so two clients may believe at once that they hold it. These rules must hold all the same:
//!
//! - a token belongs to one client, and tokens increase in the order of holding;
//! - at the revision at which a client was told that it holds the lock, its key existed and no older one did;
//! - a write under a token happens only while the key of that token exists, and is refused only when it is gone;
//! - once a later token has written, an earlier one writes no more.

use std::collections::BTreeMap;

use crate::fault::Fault;
use crate::history::{History, LockAction, LockEvent};
use crate::model::Store;
use crate::words;

/// The rule that was broken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rule {
    /// A token belongs to one client.
    OneOwnerAToken,
    /// The owner of the lock has the oldest key.
    OldestHolds,
    /// One client holds the lock at a revision.
    OneOwnerAtATime,
    /// A write under a token needs the token's key.
    FencedWrites,
    /// A write is refused only if the token's key is gone.
    RightlyFenced,
    /// Writes happen in the order of their tokens.
    TokensGrow,
}

/// Checks all actions on locks.
pub fn check(history: &History, store: &Store) -> Vec<Fault<Rule>> {
    let mut locks: BTreeMap<&str, Vec<&LockAction>> = BTreeMap::new();
    for action in &history.locks {
        locks.entry(&action.name).or_default().push(action);
    }
    let mut faults = Vec::new();
    for actions in locks.values() {
        faults.extend(one_owner(actions));
        faults.extend(one_owner_at_a_time(actions));
        faults.extend(tokens_grow(actions));
        faults.extend(actions.iter().filter_map(|action| check_action(action, actions, store)));
    }
    faults
}

fn describe(action: &LockAction) -> String {
    let (client, key, token) = (action.client, words::text(&action.key), action.token);
    let (call, end) = (action.call.place, action.end.place);
    format!(
        "[{call}..{end}] client {client}, lock {}, {key} (token {token}): {:?}",
        action.name, action.action
    )
}

fn fault<'a>(
    rule: Rule,
    what: impl Into<String>,
    actions: impl IntoIterator<Item = &'a LockAction>,
) -> Fault<Rule> {
    Fault::new(rule, what).between(actions.into_iter().map(describe))
}

fn one_owner(actions: &[&LockAction]) -> Option<Fault<Rule>> {
    let mut owners: BTreeMap<i64, &LockAction> = BTreeMap::new();
    for action in actions {
        let owner = owners.entry(action.token).or_insert(action);
        if (owner.client, &owner.key) != (action.client, &action.key) {
            return Some(fault(Rule::OneOwnerAToken, "one token, two owners", [*owner, action]));
        }
    }
    None
}

/// Reports two tokens that hold the lock at the same revision.
fn one_owner_at_a_time(actions: &[&LockAction]) -> Option<Fault<Rule>> {
    let mut owners: BTreeMap<i64, &LockAction> = BTreeMap::new();
    for action in actions {
        let LockEvent::Held { revision } = action.action else { continue };
        let owner = owners.entry(revision).or_insert(action);
        if owner.token != action.token {
            let what = format!("two clients hold the lock at revision {revision}");
            return Some(fault(Rule::OneOwnerAtATime, what, [*owner, action]));
        }
    }
    None
}

fn tokens_grow(actions: &[&LockAction]) -> Option<Fault<Rule>> {
    let revision = |action: &LockAction| match action.action {
        LockEvent::Wrote { revision } => Some(revision),
        _ => None,
    };
    let mut writes: Vec<(i64, &LockAction)> =
        actions.iter().filter_map(|action| Some((revision(action)?, *action))).collect();
    writes.sort_by_key(|(revision, _)| *revision);
    let back = writes.windows(2).find(|pair| pair[0].1.token > pair[1].1.token)?;
    let what = "an earlier holder wrote after a later one";
    Some(fault(Rule::TokensGrow, what, [back[0].1, back[1].1]))
}

fn check_action(action: &LockAction, all: &[&LockAction], store: &Store) -> Option<Fault<Rule>> {
    let is_there = |action: &LockAction, revision| {
        let found = store.at(&action.key, revision);
        found.is_some_and(|kv| kv.create_revision == action.token)
    };
    match action.action {
        LockEvent::Held { revision } if !is_there(action, revision) => {
            let what = format!("its key does not exist at revision {revision}");
            Some(fault(Rule::OldestHolds, what, [action]))
        }
        LockEvent::Held { revision } => {
            let is_older =
                |other: &&&LockAction| other.token < action.token && is_there(other, revision);
            let older = all.iter().find(is_older)?;
            let what = format!("an older key exists at revision {revision}");
            Some(fault(Rule::OldestHolds, what, [*older, action]))
        }
        // The write itself made the revision, so the key must exist before it.
        LockEvent::Wrote { revision } if !is_there(action, revision - 1) => {
            let what = format!("its key was gone before revision {revision}");
            Some(fault(Rule::FencedWrites, what, [action]))
        }
        LockEvent::Fenced { revision } if is_there(action, revision) => {
            let what = format!("its key still exists at revision {revision}");
            Some(fault(Rule::RightlyFenced, what, [action]))
        }
        LockEvent::Wrote { .. } | LockEvent::Fenced { .. } | LockEvent::Released => None,
    }
}

#[cfg(test)]
#[path = "lock_tests.rs"]
mod tests;
