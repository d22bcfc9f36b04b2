//! Changes of the members without an operator.
//!
//! | module | runs on | does |
//! |---|---|---|
//! | `joins` | any member; the leader decides | answers a newcomer, removes the member that it replaces, and adds it |
//! | `maintenance` | the leader | promotes learners, and removes dead members |
//! | `voter_count` | every member | combines the numbers of voters that the members want |
//! | `address` | every member | keeps its own peer URLs listed |
//! | `announcements` | every member | makes the cluster known where no member answers |
//!
//! The newcomer's side is `member::directory::newcomer`. Every decision is an ordinary change of the members, so it needs a quorum.
//! It is made from the current list, and nothing is left to finish for the next leader: a voter is removed in the same entry that
//! lists its successor as a voter.

mod address;
mod announcements;
mod joins;
pub(crate) mod known_urls;
mod maintenance;
mod voter_count;

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use kvorum_types::MemberId;

use self::known_urls::KnownUrls;
use super::ChangeContext;
use crate::environment::{Decision, Environment, Observation};
use crate::health::{Silence, member_probe};

pub(crate) use self::joins::{answer, deferral};
pub(crate) use self::voter_count::is_spare;

/// Shared state of the autopilot's tasks.
pub(crate) struct PilotContext<E: Environment> {
    changes: Arc<ChangeContext<E>>,
    known_urls: Arc<KnownUrls>,
    /// Held from the checks of a leader's decision until it is applied.
    turn: tokio::sync::Mutex<()>,
}

impl<E: Environment> Deref for PilotContext<E> {
    type Target = ChangeContext<E>;

    fn deref(&self) -> &ChangeContext<E> {
        &self.changes
    }
}

impl<E: Environment> PilotContext<E> {
    pub(crate) fn new(
        changes: Arc<ChangeContext<E>>,
        known_urls: Arc<KnownUrls>,
    ) -> PilotContext<E> {
        PilotContext { changes, known_urls, turn: Default::default() }
    }

    /// The silence of a member towards all that answer, since this one may have been cut off from it alone. Time without a
    /// quorum does not count.
    async fn silence(&self, id: MemberId) -> Silence {
        let others = self.peer_health.reachable().into_iter().filter(|other| *other != id);
        let replies = member_probe::ask_all(self, others, id).await;
        let theirs = replies.iter().filter_map(|(_, reply)| reply.silent_millis).min();
        let own = self.peer_health.silences.with_quorum(id);
        let time = theirs.map_or(own.time, |millis| own.time.min(Duration::from_millis(millis)));
        Silence { time, has_answered: own.has_answered || theirs.is_some() }
    }

    /// Counts a decision that this leader has carried out.
    fn count(&self, decision: Decision) {
        self.observers.report(Observation::Decided(decision));
    }
}

/// Starts the tasks, if this member has autopilot. They end when it stops.
pub(crate) fn spawn<E: Environment>(shared: &Arc<PilotContext<E>>) {
    let Some(autopilot) = shared.settings.autopilot.clone() else { return };
    announcements::spawn(shared.clone(), autopilot.clone());
    let shared = shared.clone();
    E::spawn(async move {
        let (maintenance, address) =
            (maintenance::run(&shared, &autopilot), address::run(&shared, &autopilot));
        let working = E::select2(Box::pin(maintenance), Box::pin(address));
        E::select2(Box::pin(shared.stop.stopped()), Box::pin(working)).await;
    });
}

/// True if two lists have the same URLs, in any order.
fn are_same(these: &[String], those: &[String]) -> bool {
    these.iter().all(|url| those.contains(url)) && those.iter().all(|url| these.contains(url))
}
