//! The ways in which a member gets its identity: from its log, from a peer's member list, or from the autopilot's search.
//!
//! `sequence` chooses among them.

use std::io;
use std::sync::Arc;

use futures_util::stream::{FuturesUnordered, StreamExt};
use kvorum_policy::lifecycle::{
    Action, Event, Exit, Flags, MemberList, MemberLists, MembersWithData, RETRY_ELECTIONS, State,
    decide,
};
use kvorum_proto::peer::Joined;
use kvorum_types::MemberId;
use openraft::async_runtime::Select2;
use tracing::{info, warn};

use super::inputs::{Discovery, DiscoveryError, Identity, NotStarted, StartEvent, StartInputs};
use super::lobby::Lobby;
use super::search::{Searcher, log_failed_restore};
use crate::environment::{Autopilot, Decision, Runtime, StartError, file_error};
use crate::member::files::Found;
use crate::member::files::formats::{ID, KNOWN_URLS, MEMBERS_WITH_DATA};
use crate::membership::autopilot::KnownUrls;
use crate::raft::Takeover;

/// The step that follows an action of the life cycle.
pub(super) enum Next {
    /// Read the directory again, because the action has changed it.
    Examine,
    /// Open the member under this identity.
    Open(Identity),
    /// Open the member that was just restored from a backup.
    OpenRestored(Identity, Takeover),
}

/// The identity of a member that starts under the ids in its log.
pub(super) fn from_log(inputs: &StartInputs<'_>, state: &State) -> Result<Identity, StartError> {
    let kvorum_wal::Identity { cluster, member, .. } = inputs.directory.identity()?;
    info!(%cluster, %member, state = state.name(), "starting a member that has a log");
    let configured = &inputs.configured;
    // An initial member without autopilot knows its peers from its flags until it has applied the first entry.
    let is_configured = (cluster, member) == (configured.cluster, configured.member);
    Ok(match is_configured && inputs.autopilot.is_none() {
        true => configured.clone(),
        false => Identity { cluster, member, initial_members: Vec::new(), initialise: false },
    })
}

/// Asks all listed peers at once for their member lists, for a member that joins without autopilot. Returns the action that their
/// answers lead to. Each answer is checked as it arrives, because another may take until its time limit.
pub(super) async fn ask_for_member_lists(
    discovery: &dyn Discovery,
    state: &State,
    flags: &Flags,
) -> Result<Action, DiscoveryError> {
    let (urls, mut mismatch) = match discovery.listed_urls() {
        Ok(urls) => (urls, None),
        Err(error) => (Vec::new(), Some(error)),
    };
    let ask = |url: String| async move { (discovery.ask_for_members(&url).await, url) };
    let mut asking: FuturesUnordered<_> = urls.into_iter().map(ask).collect();
    let mut lists = MemberLists::default();
    loop {
        lists.is_complete = asking.is_empty();
        match (decide(state, flags, Event::MemberLists(&lists)), mismatch.take()) {
            (Action::Continue, _) => {}
            // This error says how `--initial-cluster` is wrong.
            (Action::Exit(exit), Some(error))
                if exit == Exit::NotListed || lists.answers.is_empty() =>
            {
                return Err(error);
            }
            (action, _) => return Ok(action),
        }
        let Some((reply, url)) = asking.next().await else { continue };
        let list = reply.map_err(|error| error.to_string()).map(|reply| {
            let own = discovery.find_self(&reply.members).map_err(|error| mismatch = Some(error));
            MemberList { own: own.ok(), reply }
        });
        lists.answers.push((url, list));
    }
}

/// Searches for the cluster of a member with autopilot, while its lobby answers the peers that search too.
pub(super) async fn search<R: Runtime>(
    inputs: &StartInputs<'_>,
    autopilot: &Autopilot,
    flags: Flags,
    found: &Found,
) -> Result<Next, NotStarted> {
    let lobby = Arc::<Lobby>::default();
    let searching = Box::pin(search_and_prepare::<R>(inputs, autopilot, flags, found, &lobby));
    let next = match R::select2(searching, inputs.discovery.serve_lobby(lobby.clone())).await {
        Select2::First(next) => next.map_err(NotStarted::Member),
        Select2::Second(error) => Err(NotStarted::Discovery(error)),
    };
    (inputs.report)(StartEvent::WaitEnded);
    next
}

/// Runs the search, and prepares the directory for the id that the member gets.
async fn search_and_prepare<R: Runtime>(
    inputs: &StartInputs<'_>,
    autopilot: &Autopilot,
    flags: Flags,
    found: &Found,
    lobby: &Lobby,
) -> Result<Next, StartError> {
    if let Some(reason) = found.state.problem() {
        warn!(
            state = found.state.name(),
            reason,
            "autopilot: this member's data cannot be used: asking to join under a new id, no action needed"
        );
    }
    let searcher =
        Searcher::new::<R>(inputs, lobby, found, flags, autopilot).map_err(file_error)?;
    let (action, with_data) = searcher.run::<R>().await.map_err(file_error)?;
    let joined = match action {
        Action::Join(joined) => joined,
        Action::SetAside { joined, may_be_last_copy } => {
            let retained = match may_be_last_copy {
                true => inputs.directory.preserve(MemberId(joined.member_id)),
                false => inputs.directory.discard(!found.state.is_without_data()),
            };
            let retained = retained.map_err(file_error)?;
            info!(kept = ?retained, "autopilot: set the old data aside: this member has a new id");
            (inputs.report)(StartEvent::Decided(Decision::SetAside));
            joined
        }
        Action::Restore(joined) => {
            return restore::<R>(inputs, autopilot, Identity::of(joined)).await;
        }
        Action::Open => {
            info!(
                "autopilot: no leader has listed this member: asking the peers about its data again"
            );
            return from_log(inputs, &found.state).map(Next::Open);
        }
        action => unreachable!("{action:?} ends a search, in {:?}", found.state),
    };
    save_identity(inputs, joined, &with_data).map(Next::Open).map_err(file_error)
}

/// Saves what a member with autopilot must know if it restarts before its first entry.
fn save_identity(
    inputs: &StartInputs<'_>,
    joined: Joined,
    with_data: &MembersWithData,
) -> io::Result<Identity> {
    let directory = &inputs.directory;
    directory.write(&ID, &Some(MemberId(joined.member_id)))?;
    directory.record_attempt(MemberId(joined.member_id), joined.attempt_quorum)?;
    directory.write_or_remove(&MEMBERS_WITH_DATA, with_data)?;
    let known_urls = KnownUrls { urls: joined.known_urls.clone(), is_forced: false };
    directory.write(&KNOWN_URLS, &known_urls)?;
    let identity = Identity::of(joined);
    let Identity { cluster, member, .. } = identity;
    if identity.initialise {
        info!(%cluster, %member, "autopilot: bootstrapping a new cluster: all initial members are empty");
        (inputs.report)(StartEvent::Decided(Decision::Bootstrap));
    } else {
        info!(%cluster, %member, "autopilot: joining the cluster: it has listed this member");
        (inputs.report)(StartEvent::Decided(Decision::Join));
    }
    Ok(identity)
}

/// Restores a new cluster, whose only voter is this member. After a failure and a pause, the peers are asked again.
///
/// The file `restoring` stays until the cluster has become current, so a restart before that repeats the restore.
async fn restore<R: Runtime>(
    inputs: &StartInputs<'_>,
    autopilot: &Autopilot,
    mut identity: Identity,
) -> Result<Next, StartError> {
    let directory = &inputs.directory;
    let quorum = (identity.initial_members.len() / 2 + 1).min(autopilot.voters.max(1));
    identity.initial_members.retain(|member| member.id == identity.member);
    directory.begin_restore()?;
    let restoring = async { inputs.backups()?.restore(identity.clone()).await };
    let takeover = match restoring.await {
        Ok(takeover) => takeover,
        Err(error) => {
            directory.discard_restore().map_err(file_error)?;
            let reason = format!("state empty: {}", log_failed_restore(&error));
            (inputs.report)(StartEvent::Waiting(&reason));
            R::sleep(RETRY_ELECTIONS * inputs.election_timeout).await;
            return Ok(Next::Examine);
        }
    };
    let quorum = u32::try_from(quorum).unwrap_or(u32::MAX);
    directory.record_attempt(identity.member, quorum).map_err(file_error)?;
    (inputs.report)(StartEvent::Decided(Decision::Bootstrap));
    let identity = Identity { initial_members: Vec::new(), initialise: false, ..identity };
    Ok(Next::OpenRestored(identity, takeover))
}

/// The error of a member that exits before its log is open.
pub(super) fn refusal(exit: Exit, found: &mut Found) -> NotStarted {
    match exit {
        Exit::NoMemberList(failures) => NotStarted::NoMemberList(failures),
        Exit::AlreadyStarted(id) => NotStarted::AlreadyStarted(id),
        Exit::Removed { by_force } => {
            if by_force {
                warn!(
                    "a forced member has removed this one: keep a copy of this data directory; to use it again, stop the \
                     forced cluster, and run `kvorum forget removal DATA_DIR`"
                );
            }
            StartError::Removed.into()
        }
        Exit::Corrupt => {
            let recorded = || StartError::RecordedCorruption {
                reason: found.state.problem().unwrap_or_default(),
            };
            found.error.take().unwrap_or_else(recorded).into()
        }
        exit => unreachable!("{exit:?} before the log is open, in {:?}", found.state),
    }
}
