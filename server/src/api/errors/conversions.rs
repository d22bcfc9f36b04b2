//! Errors of other components as errors of a call.

use kvorum_auth::AuthError;
use kvorum_catalog::TimeError;
use kvorum_consensus::{
    BackupError, LeaseError, MemberChangeError, ProposeError, ReadBarrierError, RepairError,
    TransferError,
};
use kvorum_machine::{CommandError, RequestError};
use kvorum_proto::errors::EtcdError;

use super::CallError;
use crate::api::auth::Refusal;
use crate::limits::memory::{MemoryError, Shortage};

impl From<Refusal> for CallError {
    fn from(refusal: Refusal) -> CallError {
        match refusal {
            Refusal::OwnToken | Refusal::OldJwt => refusal.for_client().into(),
            refusal => CallError::Unidentified(Box::new(refusal)),
        }
    }
}

impl From<TimeError> for CallError {
    fn from(error: TimeError) -> CallError {
        match error {
            TimeError::Compacted => EtcdError::Compacted.into(),
            TimeError::Unmarked { .. } | TimeError::Ambiguous { .. } => {
                CallError::TimeUnknown(error)
            }
        }
    }
}

impl From<RequestError> for CallError {
    fn from(error: RequestError) -> CallError {
        let named = match error {
            RequestError::EmptyKey => EtcdError::EmptyKey,
            RequestError::OperationUnset => EtcdError::KeyNotFound,
            RequestError::ValueProvided => EtcdError::ValueProvided,
            RequestError::LeaseProvided => EtcdError::LeaseProvided,
            RequestError::TooManyOps => EtcdError::TooManyOps,
            RequestError::DuplicateKey => EtcdError::DuplicateKey,
            RequestError::InvalidSortOption => EtcdError::InvalidSortOption,
            RequestError::StreamSortOrder => return CallError::StreamSortOrder,
            RequestError::StreamRevisionFilter => return CallError::StreamRevisionFilter,
        };
        CallError::Etcd(named)
    }
}

impl From<CommandError> for CallError {
    fn from(error: CommandError) -> CallError {
        let named = match error {
            CommandError::Compacted => EtcdError::Compacted,
            CommandError::FutureRevision => EtcdError::FutureRev,
            CommandError::KeyNotFound => EtcdError::KeyNotFound,
            CommandError::LeaseNotFound => EtcdError::LeaseNotFound,
            CommandError::LeaseExists => EtcdError::LeaseExist,
            CommandError::LeaseTtlTooLarge => EtcdError::LeaseTtlTooLarge,
            CommandError::MemberNotFound => EtcdError::MemberNotFound,
            CommandError::MemberExists => EtcdError::MemberExist,
            CommandError::PeerUrlExists => EtcdError::PeerUrlExist,
            CommandError::TooManyLearners => EtcdError::TooManyLearners,
            CommandError::MemberNotLearner => EtcdError::MemberNotLearner,
            CommandError::NoSpace => EtcdError::NoSpace,
            CommandError::Corrupt => EtcdError::Corrupt,
            CommandError::DowngradeInProcess => EtcdError::DowngradeInProcess,
            CommandError::NoDowngrade => EtcdError::NoInflightDowngrade,
            CommandError::TooManyAlarms => return CallError::TooManyAlarms,
            CommandError::QuotaExceeded(_) | CommandError::TooManyQuotas => {
                return CallError::Quota(error.to_string());
            }
            CommandError::QuotaNotFound => return CallError::QuotaNotFound,
            CommandError::Invalid(error) => return error.into(),
            CommandError::Auth(error) => return error.into(),
            // etcd has no error for this: there, the cluster would be gone.
            CommandError::LastVoter => EtcdError::MemberNotEnoughStarted,
            // The request was decoded before it was proposed, so it cannot be malformed.
            CommandError::Malformed => return CallError::Internal,
        };
        CallError::Etcd(named)
    }
}

impl From<AuthError> for CallError {
    fn from(error: AuthError) -> CallError {
        CallError::Etcd(match error {
            AuthError::NoRootUser => EtcdError::RootUserNotExist,
            AuthError::NoRootRole => EtcdError::RootRoleNotExist,
            AuthError::UserExists => EtcdError::UserAlreadyExist,
            AuthError::NoUserName => EtcdError::UserEmpty,
            AuthError::UnknownUser => EtcdError::UserNotFound,
            AuthError::RoleExists => EtcdError::RoleAlreadyExist,
            AuthError::NoRoleName => EtcdError::RoleEmpty,
            AuthError::UnknownRole => EtcdError::RoleNotFound,
            AuthError::RoleNotGranted => EtcdError::RoleNotGranted,
            AuthError::PermissionNotGranted => EtcdError::PermissionNotGranted,
            AuthError::InvalidManagement => EtcdError::InvalidAuthMgmt,
            AuthError::PermissionDenied => EtcdError::PermissionDenied,
            AuthError::OldRevision => EtcdError::AuthOldRevision,
            AuthError::TooLarge => return CallError::RulesTooLarge,
        })
    }
}

impl From<ProposeError> for CallError {
    fn from(error: ProposeError) -> CallError {
        CallError::Etcd(match error {
            ProposeError::TooManyRequests => EtcdError::RequestTooManyRequests,
            ProposeError::NoSpace => EtcdError::NoSpace,
            ProposeError::NoMemory => return CallError::LeaderHasNoMemory,
            ProposeError::MemberTooOld { .. } | ProposeError::MemberUnresponsive { .. } => {
                return CallError::MemberTooOld(error.to_string());
            }
            ProposeError::Timeout => EtcdError::Timeout,
            ProposeError::TimeoutLeaderFailed => EtcdError::TimeoutDueToLeaderFail,
            ProposeError::TimeoutConnectionLost => EtcdError::TimeoutDueToConnectionLost,
            ProposeError::LeaderChanged => EtcdError::LeaderChanged,
            ProposeError::NotLeader => EtcdError::NotLeader,
            ProposeError::Stopped => EtcdError::Stopped,
            ProposeError::Command(error) => return error.into(),
        })
    }
}

impl From<LeaseError> for CallError {
    fn from(error: LeaseError) -> CallError {
        CallError::Etcd(match error {
            LeaseError::TooManyRequests => EtcdError::RequestTooManyRequests,
            LeaseError::NoLeader => EtcdError::NoLeader,
            LeaseError::Timeout => EtcdError::Timeout,
            LeaseError::Stopped => EtcdError::Stopped,
        })
    }
}

impl From<RepairError> for CallError {
    fn from(error: RepairError) -> CallError {
        match error {
            RepairError::Lost(_) => CallError::DataLoss(error.to_string()),
            RepairError::Timeout { .. } => CallError::Unmended(error.to_string()),
            RepairError::Stopped => EtcdError::Stopped.into(),
        }
    }
}

impl From<BackupError> for CallError {
    fn from(error: BackupError) -> CallError {
        CallError::Etcd(match error {
            BackupError::TooManyRequests => EtcdError::RequestTooManyRequests,
            BackupError::NoSpace { .. } | BackupError::Aborted | BackupError::TooSlow { .. } => {
                let is_too_slow = matches!(error, BackupError::TooSlow { .. });
                return CallError::NoBackup { error: error.to_string(), is_too_slow };
            }
            BackupError::NoIncrement(error) => return CallError::NoIncrement(error.to_string()),
            BackupError::Corrupt(error) => return error.into(),
            BackupError::Rewriting => return CallError::Unmended(error.to_string()),
            BackupError::Stopped => EtcdError::Stopped,
            BackupError::Failed(error) => {
                tracing::error!(
                    %error,
                    "backup failed, its client got an internal error; check this member's disk and retry"
                );
                return CallError::Internal;
            }
        })
    }
}

impl From<MemoryError> for CallError {
    fn from(error: MemoryError) -> CallError {
        use kvorum_heap::{ChangeError, HeapError};
        match &error {
            MemoryError::Rules(_) | MemoryError::NextStart(_) | MemoryError::Request(_) => {
                CallError::bad_setting(&error)
            }
            MemoryError::Heap(HeapError::Change(ChangeError::NoProfiler)) => {
                CallError::NoProfiler(error.to_string())
            }
            MemoryError::Heap(HeapError::Change(
                ChangeError::Undone(_) | ChangeError::HalfUndone { .. },
            )) => CallError::NotSet(error.to_string()),
            MemoryError::Heap(HeapError::Change(_)) => CallError::bad_setting(&error),
            _ => CallError::NotSet(error.to_string()),
        }
    }
}

impl From<Shortage> for CallError {
    fn from(shortage: Shortage) -> CallError {
        CallError::NoMemory(shortage)
    }
}

impl From<MemberChangeError> for CallError {
    fn from(error: MemberChangeError) -> CallError {
        CallError::Etcd(match error {
            MemberChangeError::NotEnoughStarted => EtcdError::MemberNotEnoughStarted,
            MemberChangeError::Unhealthy => EtcdError::Unhealthy,
            MemberChangeError::LearnerNotReady => EtcdError::LearnerNotReady,
            MemberChangeError::Propose(error) => return error.into(),
        })
    }
}

impl From<TransferError> for CallError {
    fn from(error: TransferError) -> CallError {
        match error {
            TransferError::NotLeader => EtcdError::NotLeader.into(),
            TransferError::Stopped => EtcdError::Stopped.into(),
            // The transferee was checked to have a vote. For one that is behind, etcd too waits until the timeout.
            TransferError::BadTransferee | TransferError::Timeout => {
                CallError::LeaderTransferTimedOut
            }
        }
    }
}

impl From<ReadBarrierError> for CallError {
    fn from(error: ReadBarrierError) -> CallError {
        CallError::Etcd(match error {
            ReadBarrierError::TooManyRequests => EtcdError::RequestTooManyRequests,
            ReadBarrierError::Timeout => EtcdError::Timeout,
            ReadBarrierError::TimeoutApplying => EtcdError::TimeoutWaitAppliedIndex,
            ReadBarrierError::Stopped => EtcdError::Stopped,
        })
    }
}
