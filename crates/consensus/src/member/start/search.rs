//! The requests of a member with autopilot that searches for its cluster. [`Search`] makes the decisions.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use kvorum_policy::lifecycle::{
    Action, BackupSource, Event, Flags, MembersWithData, Pods, RETRY_ELECTIONS, Search, State,
    Wait, decide,
};
use kvorum_proto::peer::join_reply::Outcome;
use kvorum_proto::peer::{FormerIdentity, Joined, JoiningMember, Node};
use kvorum_types::MemberId;

use super::inputs::{BackupWait, StartEvent, StartInputs};
use super::lobby::Lobby;
use crate::environment::{Autopilot, Clock, Runtime, random};
use crate::member::files::Found;
use crate::member::files::formats::{ID, MEMBERS_WITH_DATA};
use crate::membership::autopilot::orchestrator::ask_repeatedly;

/// The number of requests to each peer in an election timeout.
const REQUESTS_PER_ELECTION: u32 = 10;

/// The number of election timeouts after which a wait is logged, and between two such lines.
const FIRST_WARNING_ELECTIONS: u32 = 5;
const WARNING_ELECTIONS: u32 = 30;

/// The most URLs that are asked. Those of leaders and of callers are added to the operator's.
const URLS_MAX: usize = 256;

/// One search, from its first request to the action that ends it.
pub(super) struct Searcher<'a> {
    inputs: &'a StartInputs<'a>,
    lobby: &'a Lobby,
    state: &'a State,
    flags: Flags,
    clock: Clock,
    facts: Search,
    /// The ids in data that this member cannot use. While it is set, nothing is written into the directory.
    former: Option<FormerIdentity>,
    saved_with_data: MembersWithData,
    /// The time at which a peer first said that this member's name is in use, and how long that has lasted.
    duplicate: Option<(Duration, Duration)>,
    counts_pods_at: Duration,
    watches_backups_at: Duration,
    warns_at: Duration,
}

impl<'a> Searcher<'a> {
    /// Draws an id. An empty member saves it, so that it keeps the id after a crash.
    pub(super) fn new<R: Runtime>(
        inputs: &'a StartInputs<'a>,
        lobby: &'a Lobby,
        found: &'a Found,
        flags: Flags,
        autopilot: &Autopilot,
    ) -> io::Result<Searcher<'a>> {
        let directory = &inputs.directory;
        let ids =
            found.ids.map(|it| FormerIdentity { cluster_id: it.cluster.0, member_id: it.member.0 });
        let former = found.state.problem().map(|_| ids.unwrap_or_default());
        let Autopilot { name, peer_urls, listed, restores, .. } = autopilot.clone();
        let with_data = directory.read(&MEMBERS_WITH_DATA)?.unwrap_or_default();
        let mut searcher = Searcher {
            inputs,
            lobby,
            state: &found.state,
            flags,
            clock: Clock::start::<R>(),
            saved_with_data: with_data.clone(),
            facts: Search {
                own: Node { id: 0, name, peer_urls },
                listed,
                restores,
                with_data,
                ..Search::default()
            },
            former,
            duplicate: None,
            counts_pods_at: Duration::ZERO,
            watches_backups_at: Duration::ZERO,
            warns_at: FIRST_WARNING_ELECTIONS * flags.election_timeout,
        };
        let drawn = if former.is_none() { directory.drawn_id()? } else { None };
        searcher.take_id(drawn.unwrap_or_else(new_id::<R>))?;
        Ok(searcher)
    }

    /// Polls each peer independently, so that an unresponsive one delays no other. Returns the action that ends the search, and
    /// the members with data that this member has to remember then.
    pub(super) async fn run<R: Runtime>(mut self) -> io::Result<(Action, MembersWithData)> {
        let pause = self.flags.election_timeout / REQUESTS_PER_ELECTION;
        let discovery = self.inputs.discovery;
        let ask = |url: String, request: JoiningMember, delay: Duration| async move {
            R::sleep(delay).await;
            (discovery.ask_to_join(&url, request).await, url)
        };
        let mut asked = BTreeSet::new();
        let mut asking = FuturesUnordered::new();
        let mut leader_urls = Vec::new();
        let mut last_url = String::new();
        loop {
            self.update_facts()?;
            match decide(self.state, &self.flags, Event::Search(&self.facts)) {
                Action::Wait(wait) => self.report(&wait),
                Action::AskForPods => self.count_pods::<R>().await,
                Action::WatchBackups { needs_backup } => self.watch_backups(needs_backup).await,
                action => {
                    let with_data = with_data_after(&action, &last_url);
                    return Ok((action, with_data));
                }
            }
            // Each URL has one request in flight, which is repeated after its answer.
            for url in self.facts.urls().into_iter().chain(leader_urls.drain(..)) {
                if asked.len() < URLS_MAX && asked.insert(url.clone()) {
                    asking.push(ask(url, self.request(), Duration::ZERO));
                }
            }
            // `next` on an empty set returns at once, so the loop would spin.
            if asking.is_empty() {
                R::sleep(pause).await;
            }
            let Ok(Some((reply, url))) = R::timeout(pause, asking.next()).await else { continue };
            let reply = reply.map(|reply| reply.outcome).map_err(|error| error.to_string());
            if let Ok(Some(outcome)) = &reply {
                leader_urls = self.adapt_request::<R>(outcome)?;
            }
            // Calls and replies are recorded in the order of their arrival. Otherwise the last call of a member would make it
            // count as having data again, after this reply has shown that it is empty now.
            self.record_callers();
            self.facts.record(&url, reply);
            asking.push(ask(url.clone(), self.request(), pause));
            last_url = url;
        }
    }

    fn request(&self) -> JoiningMember {
        let Node { id, name, peer_urls } = self.facts.own.clone();
        let duplicate_time = self.duplicate.map_or(Duration::ZERO, |(_, time)| time);
        JoiningMember {
            member_id: id,
            name,
            peer_urls,
            former: self.former,
            duplicate_millis: u64::try_from(duplicate_time.as_millis()).unwrap_or(u64::MAX),
            knows_attempts: true,
            ..JoiningMember::default()
        }
    }

    /// Changes the next requests as an answer demands. Returns the URLs of the leader, if the answer names them.
    fn adapt_request<R: Runtime>(&mut self, outcome: &Outcome) -> io::Result<Vec<String>> {
        if self.facts.needs_new_id(outcome) {
            self.take_id(new_id::<R>())?;
        }
        let Outcome::Deferral(deferral) = outcome else { return Ok(Vec::new()) };
        if deferral.is_duplicate {
            let now = self.clock.now();
            let since = self.duplicate.map_or(now, |(since, _)| since);
            self.duplicate = Some((since, now - since));
        }
        Ok(deferral.peer_urls.clone())
    }

    fn take_id(&mut self, id: MemberId) -> io::Result<()> {
        self.facts.own.id = id.0;
        if self.former.is_none() { self.inputs.directory.write(&ID, &Some(id)) } else { Ok(()) }
    }

    /// Adds the time and the members that have called, saves a change, and updates this member's answer to its peers.
    fn update_facts(&mut self) -> io::Result<()> {
        self.facts.elapsed = self.clock.now();
        if self.inputs.orchestrator.is_some() && self.facts.elapsed >= self.counts_pods_at {
            self.facts.pods = Pods::NotAsked;
        }
        if self.facts.elapsed >= self.watches_backups_at {
            self.facts.backup = BackupSource::NotWatched;
        }
        self.record_callers();
        if self.facts.with_data != self.saved_with_data && self.former.is_none() {
            self.inputs.directory.write_or_remove(&MEMBERS_WITH_DATA, &self.facts.with_data)?;
            self.saved_with_data = self.facts.with_data.clone();
        }
        if self.facts.must_join(&self.flags) {
            self.lobby.refuse_bootstrap("it is empty, and has --initial-cluster-state existing");
        }
        self.lobby.set(&self.request(), self.facts.offer(self.state, &self.flags));
        Ok(())
    }

    fn record_callers(&mut self) {
        for (id, url) in self.lobby.take_callers() {
            // At its own URL this member would find itself empty, and forget the caller.
            let url = url.filter(|url| !self.facts.own.peer_urls.contains(url));
            self.facts.with_data.add(id, url.as_deref());
        }
    }

    async fn count_pods<R: Runtime>(&mut self) {
        let Some(orchestrator) = self.inputs.orchestrator else { return };
        self.facts.pods =
            ask_repeatedly::<R>(orchestrator).await.map_or(Pods::Unknown, Pods::Known);
        self.counts_pods_at = self.clock.now() + RETRY_ELECTIONS * self.flags.election_timeout;
    }

    /// The search continues between two looks, so a member joins its cluster as soon as that answers again.
    async fn watch_backups(&mut self, needs_backup: bool) {
        let retry_time = RETRY_ELECTIONS * self.flags.election_timeout;
        let watched = match self.inputs.backups() {
            Ok(backups) => backups.watch(needs_backup).await,
            Err(reason) => Err(BackupWait::Failed(reason)),
        };
        let (backup, time) = match watched {
            Ok(()) => (BackupSource::Ready, retry_time),
            Err(BackupWait::Watching { reason, time }) => {
                tracing::info!(
                    reason,
                    "autopilot: all initial members are empty: waiting before a restore"
                );
                (BackupSource::Waiting(reason), time)
            }
            Err(BackupWait::Failed(error)) => {
                (BackupSource::Waiting(log_failed_restore(&error)), retry_time)
            }
        };
        self.facts.backup = backup;
        self.watches_backups_at = self.clock.now() + time;
    }

    /// Shows and logs what this member waits for.
    fn report(&mut self, wait: &Wait) {
        let state = self.state.name();
        (self.inputs.report)(StartEvent::Waiting(&format!("state {state}: {wait}")));
        if self.facts.elapsed < self.warns_at {
            return;
        }
        self.warns_at = self.facts.elapsed + WARNING_ELECTIONS * self.flags.election_timeout;
        match wait {
            Wait::UnlistedPods { listed, replicas } => tracing::warn!(
                replicas,
                listed,
                "autopilot: not bootstrapping: the StatefulSet has pods that --initial-cluster does not list, and they may have the data; \
                 list them, and restart this pod"
            ),
            // Each look at the backups has logged its result.
            Wait::ForBackup(_) => {}
            _ => tracing::warn!(
                state,
                reasons = %wait,
                "autopilot: waiting for a leader to join, or for all initial members to be empty; see the reasons"
            ),
        }
    }
}

/// After a join, the member at `url` counts as having data. A member that restarts before its first entry has no data itself,
/// and still must not bootstrap.
fn with_data_after(action: &Action, url: &str) -> MembersWithData {
    let mut with_data = MembersWithData::default();
    if let Action::Join(joined) | Action::SetAside { joined, .. } = action
        && let Joined { member_id, members, is_bootstrap: false, .. } = joined
    {
        let others = || members.iter().filter(|node| node.id != *member_id);
        let replier = others().find(|node| node.peer_urls.iter().any(|it| it == url));
        replier.or(others().next()).inspect(|node| with_data.add(MemberId(node.id), Some(url)));
    }
    with_data
}

/// Returns the reason for the wait.
pub(super) fn log_failed_restore(error: &str) -> String {
    tracing::error!(
        error,
        "autopilot: all initial members are empty, and no backup can be restored: retrying; see the error"
    );
    format!("no backup can be restored: {error}")
}

fn new_id<R: Runtime>() -> MemberId {
    MemberId(random::<R>().max(1))
}
