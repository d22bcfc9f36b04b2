//! Cluster alarms (NOSPACE, CORRUPT) and the commands that are refused while one is raised.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::api::etcdserverpb::{AlarmRequest, AlarmType};
use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::TxnRequest;
use kvorum_types::MemberId;
use prost::Message;

use crate::command_error::CommandError;
use crate::member::Members;
use crate::operations;

/// The most alarms that may name ids outside the membership, since an alarm request may carry any id. Alarms of members
/// and alarms for member id 0 do not count towards it.
const UNKNOWN_MEMBER_ALARMS_MAX: usize = 1024;

/// The member id of an alarm that blames no particular member.
const NO_MEMBER: MemberId = MemberId(0);

/// The condition that an alarm reports.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum AlarmKind {
    /// A member's store has reached its quota: puts and lease grants are refused.
    NoSpace,
    /// Members disagree about the data: all writes are refused.
    Corrupt,
}

/// An alarm that was raised and not yet cleared.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Alarm {
    /// The member the alarm is about, or 0 for none in particular.
    pub member: MemberId,
    /// The condition it reports.
    pub kind: AlarmKind,
}

/// The set of raised alarms. Readers share it; a change, which is rare, replaces it with a copy.
#[derive(Clone, Debug, Default)]
pub(crate) struct Alarms(Arc<BTreeSet<Alarm>>);

impl AlarmKind {
    /// The alarm's number in etcd's API.
    pub fn number(self) -> i32 {
        match self {
            AlarmKind::NoSpace => AlarmType::Nospace.into(),
            AlarmKind::Corrupt => AlarmType::Corrupt.into(),
        }
    }

    /// The alarm's name in etcd's API.
    pub fn name(self) -> &'static str {
        match self {
            AlarmKind::NoSpace => AlarmType::Nospace.as_str_name(),
            AlarmKind::Corrupt => AlarmType::Corrupt.as_str_name(),
        }
    }

    pub(crate) fn from_number(number: i32) -> Option<AlarmKind> {
        match AlarmType::try_from(number) {
            Ok(AlarmType::Nospace) => Some(AlarmKind::NoSpace),
            Ok(AlarmType::Corrupt) => Some(AlarmKind::Corrupt),
            Ok(AlarmType::None) | Err(_) => None,
        }
    }
}

impl Alarms {
    pub(crate) fn shared(&self) -> Arc<BTreeSet<Alarm>> {
        self.0.clone()
    }

    fn has(&self, kind: AlarmKind) -> bool {
        self.0.iter().any(|alarm| alarm.kind == kind)
    }

    /// Applies an alarm request and returns the alarm that is now raised, even if it already was, or the alarm that was
    /// cleared.
    pub(crate) fn execute(
        &mut self,
        request: Bytes,
        members: &Members,
    ) -> Result<Vec<Alarm>, CommandError> {
        let request = AlarmRequest::decode(request)?;
        let kind = AlarmKind::from_number(request.alarm);
        let named = kind.map(|kind| Alarm { member: MemberId(request.member_id), kind });
        let Some(alarm) = named else { return Ok(Vec::new()) };
        let is_done = match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Activate) => self.raise(alarm, members)?,
            Ok(AlarmAction::Deactivate) => Arc::make_mut(&mut self.0).remove(&alarm),
            Ok(AlarmAction::Get) | Err(_) => false,
        };
        Ok(is_done.then_some(alarm).into_iter().collect())
    }

    /// Adds an alarm. Returns false if it was ignored because its member has been removed.
    fn raise(&mut self, alarm: Alarm, members: &Members) -> Result<bool, CommandError> {
        let is_unknown_member = |id: MemberId| id != NO_MEMBER && !members.has(id);
        if self.0.contains(&alarm) {
            return Ok(true);
        }
        if alarm.kind == AlarmKind::NoSpace && members.removed.contains(&alarm.member) {
            // A removed member may have raised this alarm before it learned of its removal.
            return Ok(false);
        }
        if is_unknown_member(alarm.member) {
            let unknown = self.0.iter().filter(|standing| is_unknown_member(standing.member));
            if unknown.count() >= UNKNOWN_MEMBER_ALARMS_MAX {
                return Err(CommandError::TooManyAlarms);
            }
        }
        Arc::make_mut(&mut self.0).insert(alarm);
        Ok(true)
    }

    /// Clears the NOSPACE alarm of a member that was removed: its store no longer counts.
    pub(crate) fn end_no_space_of(&mut self, member: MemberId) {
        let alarm = Alarm { member, kind: AlarmKind::NoSpace };
        if self.0.contains(&alarm) {
            Arc::make_mut(&mut self.0).remove(&alarm);
        }
    }

    /// Returns an error for a command that the raised alarms forbid.
    pub(crate) fn check(&self, kind: CommandKind, request: &Bytes) -> Result<(), CommandError> {
        if self.0.is_empty() {
            return Ok(());
        }
        if self.has(AlarmKind::Corrupt) && touches_data(kind) {
            return Err(CommandError::Corrupt);
        }
        if self.has(AlarmKind::NoSpace) && needs_space(kind, request)? {
            return Err(CommandError::NoSpace);
        }
        Ok(())
    }
}

impl FromIterator<Alarm> for Alarms {
    fn from_iter<I: IntoIterator<Item = Alarm>>(alarms: I) -> Alarms {
        Alarms(Arc::new(alarms.into_iter().collect()))
    }
}

fn touches_data(kind: CommandKind) -> bool {
    match kind {
        CommandKind::Put
        | CommandKind::DeleteRange
        | CommandKind::Txn
        | CommandKind::Compaction
        | CommandKind::LeaseGrant
        | CommandKind::LeaseRevoke
        | CommandKind::LeaseExpire => true,
        CommandKind::Unspecified
        | CommandKind::MemberAttributes
        | CommandKind::LeaseCheckpoint
        | CommandKind::MemberAdd
        | CommandKind::MemberRemove
        | CommandKind::MemberUpdate
        | CommandKind::MemberPromote
        | CommandKind::MemberObserve
        | CommandKind::Alarm
        | CommandKind::Downgrade
        | CommandKind::RaiseClusterVersion
        | CommandKind::Quota
        | CommandKind::Auth => false,
    }
}

fn needs_space(kind: CommandKind, request: &Bytes) -> Result<bool, CommandError> {
    match kind {
        CommandKind::Put | CommandKind::LeaseGrant => Ok(true),
        CommandKind::Txn => Ok(operations::has_put(&TxnRequest::decode(request.clone())?)),
        _ => Ok(false),
    }
}
