//! Carries out the actions that lead from a directory to an open member.

use std::io;
use std::sync::Arc;

use futures_util::stream::{FuturesUnordered, StreamExt};
use kvorum_policy::lifecycle::{
    Action, Event, Exit, Flags, ForceFlag, MemberList, MemberLists, MembersWithData,
    RETRY_ELECTIONS, State, decide,
};
use kvorum_proto::peer::Joined;
use kvorum_types::MemberId;
use openraft::async_runtime::Select2;
use tracing::{info, warn};

use super::host::{Host, Identity, NotStarted, StartSettings};
use super::lobby::Lobby;
use super::search::{Searcher, log_failed_restore};
use crate::environment::{Autopilot, Decision, Runtime, StartError, disk_error};
use crate::member::files::formats::{ID, KNOWN_URLS, MEMBERS_WITH_DATA};
use crate::member::files::{Directory, Found, state_after_failed_start};
use crate::membership::autopilot::KnownUrls;

/// Starts the member in `directory`. With autopilot that takes until its peers agree on its id, which may be forever.
pub async fn start_member<R: Runtime, H: Host>(
    host: &H,
    directory: &Directory,
    settings: &StartSettings,
) -> Result<H::Opened, NotStarted<H::Error>> {
    let start = Start { host, directory, settings, flags: read_flags(directory, settings)? };
    for path in directory.corrupt_files() {
        warn!(
            path = %path.display(),
            "a file of this member is corrupt: treating its content as unknown; check the disk"
        );
    }
    let mut found = directory.examine()?;
    start.warn_of_ignored_force(&found.state);
    loop {
        let action = decide(&found.state, &start.flags, Event::Start);
        let Some(identity) = Box::pin(start.identify::<R>(&mut found, action.clone())).await?
        else {
            found = directory.examine()?;
            continue;
        };
        match host.open(identity, action == Action::Force).await {
            Ok(opened) => return Ok(start.record_force_flag().map(|()| opened)?),
            // Corruption in the middle of the log, or a removal in it, shows only when the log is opened. A second such failure
            // is one of the new log.
            Err(error) => {
                match state_after_failed_start(&error).filter(|_| found.error.is_none()) {
                    Some(state) => {
                        found = Found { error: Some(error), ..directory.examine()? };
                        // A recorded removal also says whether it was by force, which the error does not.
                        if !matches!(found.state, State::Removed { .. }) {
                            found.state = state;
                        }
                    }
                    None => return Err(error.into()),
                }
            }
        }
    }
}

fn read_flags(directory: &Directory, settings: &StartSettings) -> Result<Flags, StartError> {
    let force = match settings.force_new_cluster {
        false => ForceFlag::Absent,
        true if directory.had_force_flag().map_err(disk_error)? => ForceFlag::Repeated,
        true => ForceFlag::New,
    };
    let autopilot = settings.autopilot.as_ref();
    Ok(Flags {
        is_new_cluster: autopilot.map_or(settings.configured.initialise, |it| it.may_start_empty),
        force,
        has_autopilot: autopilot.is_some(),
        lists_peers: autopilot.is_some_and(Autopilot::lists_peers),
        election_timeout: settings.election_timeout,
    })
}

/// One start of a process.
struct Start<'a, H> {
    host: &'a H,
    directory: &'a Directory,
    settings: &'a StartSettings,
    flags: Flags,
}

/// The ids under which to open the log. None if the directory has changed, and has to be read again.
type Identified<H> = Result<Option<Identity>, NotStarted<<H as Host>::Error>>;

impl<H: Host> Start<'_, H> {
    /// Carries out an action, and those that the peers' answers lead to.
    async fn identify<R: Runtime>(&self, found: &mut Found, action: Action) -> Identified<H> {
        let changed = |done: io::Result<()>| Ok(done.map(|()| None).map_err(disk_error)?);
        let action = match action {
            Action::AskForMemberList => {
                let asking = ask_for_member_lists(self.host, &found.state, &self.flags);
                asking.await.map_err(NotStarted::Host)?
            }
            action => action,
        };
        match (action, &self.settings.autopilot) {
            (Action::FinishSettingAside, _) => changed(self.directory.finish_setting_aside()),
            (Action::DiscardRestore, _) => changed(self.directory.discard_restore()),
            (Action::Open | Action::Force, _) => Ok(Some(self.stored_identity(found)?)),
            (Action::Bootstrap, _) => {
                self.host.listed_urls().map_err(NotStarted::Host)?;
                let Identity { cluster, member, .. } = self.settings.configured;
                info!(%cluster, %member, "starting a member of a new cluster");
                Ok(Some(self.settings.configured.clone()))
            }
            (Action::Join(joined), _) => {
                let identity = Identity::of(joined);
                info!(cluster = %identity.cluster, member = %identity.member, "joining a cluster");
                Ok(Some(identity))
            }
            (Action::AskForId, Some(autopilot)) => {
                let lobby = Arc::<Lobby>::default();
                let searching = Box::pin(self.search::<R>(found, &lobby, autopilot));
                let ended = R::select2(searching, Box::pin(self.host.serve_lobby(lobby.clone())));
                let identified = match ended.await {
                    Select2::First(identified) => identified,
                    Select2::Second(error) => Err(NotStarted::Host(error)),
                };
                self.host.show_wait(None);
                identified
            }
            (Action::Exit(exit), _) => Err(refusal(exit, found)),
            (action, _) => unreachable!("{action:?} before the log is open, in {:?}", found.state),
        }
    }

    /// Searches for the cluster of a member with autopilot, and prepares the directory for the id that it gets.
    async fn search<R: Runtime>(
        &self,
        found: &Found,
        lobby: &Lobby,
        autopilot: &Autopilot,
    ) -> Identified<H> {
        if let Some(reason) = found.state.problem() {
            warn!(
                state = found.state.name(),
                reason,
                "autopilot: this member's data cannot be used: asking to join under a new id, no action needed"
            );
        }
        let searcher =
            Searcher::new::<R>(self.host, self.directory, lobby, found, self.flags, autopilot);
        let searching = searcher.map_err(disk_error)?.run::<R>();
        let (action, with_data) = searching.await.map_err(disk_error)?;
        let joined = match action {
            Action::Join(joined) => joined,
            Action::SetAside { joined, may_be_last_copy } => {
                let retained = match may_be_last_copy {
                    true => self.directory.preserve(MemberId(joined.member_id)),
                    false => self.directory.discard(!found.state.is_without_data()),
                };
                let retained = retained.map_err(disk_error)?;
                info!(kept = ?retained, "autopilot: set the old data aside: this member has a new id");
                self.host.count(Decision::SetAside);
                joined
            }
            Action::Restore(joined) => {
                return Ok(self.restore::<R>(Identity::of(joined), autopilot).await?);
            }
            Action::Open => {
                info!(
                    "autopilot: no leader has listed this member: asking the peers about its data again"
                );
                return Ok(Some(self.stored_identity(found)?));
            }
            action => unreachable!("{action:?} ends a search, in {:?}", found.state),
        };
        Ok(Some(self.take_identity(joined, &with_data).map_err(disk_error)?))
    }

    /// Saves what a member with autopilot must know if it restarts before its first entry.
    fn take_identity(&self, joined: Joined, with_data: &MembersWithData) -> io::Result<Identity> {
        self.directory.write(&ID, &Some(MemberId(joined.member_id)))?;
        self.directory.record_attempt(MemberId(joined.member_id), joined.attempt_quorum)?;
        self.directory.write_or_remove(&MEMBERS_WITH_DATA, with_data)?;
        let known_urls = KnownUrls { urls: joined.known_urls.clone(), is_forced: false };
        self.directory.write(&KNOWN_URLS, &known_urls)?;
        let identity = Identity::of(joined);
        let Identity { cluster, member, .. } = identity;
        if identity.initialise {
            info!(%cluster, %member, "autopilot: bootstrapping a new cluster: all initial members are empty");
        } else {
            info!(%cluster, %member, "autopilot: joining the cluster: it has listed this member");
        }
        self.host.count(if identity.initialise { Decision::Bootstrap } else { Decision::Join });
        Ok(identity)
    }

    /// Restores a new cluster, whose only voter is this member. None after a failure and a pause: the peers are asked again then.
    ///
    /// The file `restoring` stays until the cluster has become current, so a restart before that repeats the restore.
    async fn restore<R: Runtime>(
        &self,
        mut identity: Identity,
        autopilot: &Autopilot,
    ) -> Result<Option<Identity>, StartError> {
        let quorum = (identity.initial_members.len() / 2 + 1).min(autopilot.voters.max(1));
        identity.initial_members.retain(|member| member.id == identity.member);
        self.directory.begin_restore()?;
        if let Err(error) = self.host.restore(&identity).await {
            self.directory.discard_restore().map_err(disk_error)?;
            self.host.show_wait(Some(&format!("state empty: {}", log_failed_restore(&error))));
            R::sleep(RETRY_ELECTIONS * self.flags.election_timeout).await;
            return Ok(None);
        }
        let quorum = u32::try_from(quorum).unwrap_or(u32::MAX);
        self.directory.record_attempt(identity.member, quorum).map_err(disk_error)?;
        self.host.count(Decision::Bootstrap);
        Ok(Some(Identity { initial_members: Vec::new(), initialise: false, ..identity }))
    }

    /// The identity of a member that starts under the ids in its log.
    fn stored_identity(&self, found: &Found) -> Result<Identity, StartError> {
        let kvorum_wal::Identity { cluster, member, .. } = self.directory.identity()?;
        info!(%cluster, %member, state = found.state.name(), "starting a member that has a log");
        let configured = &self.settings.configured;
        // An initial member without autopilot knows its peers from its flags until it has applied the first entry.
        let is_configured = (cluster, member) == (configured.cluster, configured.member);
        Ok(match is_configured && !self.flags.has_autopilot {
            true => configured.clone(),
            false => Identity { cluster, member, initial_members: Vec::new(), initialise: false },
        })
    }

    /// Records whether this start has `--force-new-cluster`. Called once the member is open, so that a start that fails neither
    /// uses the flag up nor makes it count again.
    fn record_force_flag(&self) -> Result<(), StartError> {
        let recorded = self.directory.record_force_flag(self.settings.force_new_cluster);
        // Only the autopilot acts on the record. Without it, an error here would hide that the force is done.
        if self.flags.has_autopilot { recorded.map_err(disk_error) } else { Ok(()) }
    }

    fn warn_of_ignored_force(&self, state: &State) {
        let data_dir = self.directory.member_dir.parent().unwrap_or(&self.directory.member_dir);
        if self.settings.force_new_cluster && !self.flags.forces() {
            warn!(
                data_dir = %data_dir.display(),
                "--force-new-cluster is ignored: with --autopilot it counts once; remove the flag, or run `kvorum forget \
                 force DATA_DIR` to force again"
            );
        } else if self.settings.force_new_cluster && state.is_without_data() {
            warn!(
                data_dir = %data_dir.display(),
                "--force-new-cluster is ignored: this member has no data; remove the flag, or the next start removes all \
                 other members"
            );
        }
    }
}

/// The error of a member that exits before its log is open.
fn refusal<E>(exit: Exit, found: &mut Found) -> NotStarted<E> {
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

/// Asks all listed peers at once for their member lists, for a member that joins without autopilot. Returns the action that their
/// answers lead to. Each answer is checked as it arrives, because another may take until its time limit.
async fn ask_for_member_lists<H: Host>(
    host: &H,
    state: &State,
    flags: &Flags,
) -> Result<Action, H::Error> {
    let (urls, mut mismatch) = match host.listed_urls() {
        Ok(urls) => (urls, None),
        Err(error) => (Vec::new(), Some(error)),
    };
    let ask = async |url: String| (host.ask_for_members(&url).await, url);
    let mut asking: FuturesUnordered<_> = urls.into_iter().map(ask).collect();
    let mut lists = MemberLists::default();
    loop {
        lists.is_complete = asking.is_empty();
        match (decide(state, flags, Event::MemberLists(&lists)), mismatch.take()) {
            (Action::Continue, _) => {}
            // The host's error says how `--initial-cluster` is wrong.
            (Action::Exit(exit), Some(error))
                if exit == Exit::NotListed || lists.answers.is_empty() =>
            {
                return Err(error);
            }
            (action, _) => return Ok(action),
        }
        let Some((reply, url)) = asking.next().await else { continue };
        let list = reply.map_err(|error| error.to_string()).map(|reply| {
            let own = host.find_self(&reply.members).map_err(|error| mismatch = Some(error));
            MemberList { own: own.ok(), reply }
        });
        lists.answers.push((url, list));
    }
}
