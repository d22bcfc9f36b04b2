//! The errors of the way back.

use std::fmt::Display;
use std::path::PathBuf;

use super::SAVED;
use crate::follow::error::MigrateError;
use crate::follow::progress::Progress;
use crate::follow::remote::Remote;
use crate::relay::{FOLLOWING, PAUSED};

/// An error that only the way back has.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackError {
    #[error("{} exists already", .0.display())]
    FileExists(PathBuf),
    #[error("{0}")]
    Backup(String),
    #[error("no member has revision {0}")]
    NoMemberHas(i64),
    #[error("{endpoints} takes no writes of its own: {}", alarm_reason(*.alarm))]
    NoWrites { endpoints: String, alarm: u64 },
    #[error(
        "the kvorum was compacted beyond revision {0}, which the etcd needs: restore the etcd from a new copy"
    )]
    Compacted(i64),
    #[error(
        "the etcd has revision {found} where kvorum has {expected}, or other changes in it: somebody else has written to it, or \
         leases have ended; restore it again"
    )]
    ChangedByOthers { found: i64, expected: i64 },
    #[error("the etcd holds other data than kvorum before revision {0}: restore it again")]
    OtherDataBefore(i64),
    #[error(
        "users or roles of the kvorum have changed since its copy: restore the etcd from a new one"
    )]
    UsersDiffer,
    #[error(
        "clients write more to the kvorum than the etcd can repeat, and no take-over would end ({0}): the kvorum goes on. \
         Start this again when there is less load, or stop the writes and move everything at once with --to FILE"
    )]
    TooSlow(Progress),
    #[error(
        "the member {name} cannot pass requests on to the etcd: {reason}. It calls with its own --cert-file and \
         --trusted-ca-file. Correct that, or remove the member; or give --force, and move the clients right after the take-over"
    )]
    MemberCannotRelay { name: String, reason: String },
    #[error(
        "the member {0} does not answer, so it could not pass requests on to the etcd: start it or remove it; or give --force, and move the clients right after the take-over"
    )]
    MemberIsDown(String),
    #[error(
        "--from and --to name the same cluster: --to needs the etcd that was restored from a copy"
    )]
    SameCluster,
    #[error(
        "{0} refuses writes with the alarm CORRUPT, as an etcd does after a take-over: restore a new etcd from a copy (--to FILE --follow). Nothing was changed there"
    )]
    TargetIsFenced(String),
    #[error("writes are not paused for this etcd")]
    NotPaused,
    #[error("the hand-over took too long; the kvorum takes writes again")]
    PauseEnded,
    #[error(
        "the kvorum has not finished the hand-over; its next leader decides which side takes writes. Run this again to see"
    )]
    Undecided,
    #[error("{0}; the kvorum takes writes again")]
    RolledBack(Box<MigrateError>),
    #[error("{0}; the kvorum may still refuse writes: run this again, or `kvorumctl alarm disarm`")]
    StillPaused(Box<MigrateError>),
    #[error(
        "{0}; nobody takes writes, because the etcd still has authentication enabled: run this again"
    )]
    StillGuarded(Box<MigrateError>),
}

impl BackError {
    pub(super) fn backup(error: impl Display) -> BackError {
        BackError::Backup(error.to_string())
    }

    /// Ends the alarm that a failed step has raised in the kvorum. Returns that step's error, with the result.
    pub(super) async fn roll_back(source: &Remote, alarm: u64, error: MigrateError) -> BackError {
        match source.end_alarm(alarm).await {
            Ok(()) => BackError::RolledBack(Box::new(error)),
            Err(_) => BackError::StillPaused(Box::new(error)),
        }
    }
}

fn alarm_reason(alarm: u64) -> String {
    match alarm {
        SAVED => "its data was saved by `migrate back --to FILE`. If no etcd serves that, run `kvorumctl alarm disarm`"
            .to_owned(),
        _ if alarm == FOLLOWING.member.0 => "it follows an etcd".to_owned(),
        _ if alarm == PAUSED.member.0 => "a migration has paused it".to_owned(),
        _ => format!(
            "another etcd has taken over from it, or its members hold different data (alarm CORRUPT of {alarm:x}, see \
             kvorumctl alarm list)"
        ),
    }
}
