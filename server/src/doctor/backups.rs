//! The calls about the backup location. Any member takes them, and asks the leader for its report.

use std::time::Duration;

use kvorum_policy::doctor::are_uploads_late;
use kvorum_proto::admin::{BackupSpan, BackupStatusResponse, SaveBackupResponse};
use kvorum_proto::peer::{BackupAnswer, Report, ReportRequest, SavedSpan};
use tokio::time::{Instant, sleep};

use super::examination::Doctor;

/// The time between two questions for the result of a full backup.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A request for a full backup fails after so many election timeouts without an uploader.
const UPLOADER_ELECTIONS_MAX: u32 = 10;

/// The reason why a call about the backup location has failed.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum LocationError {
    #[error("this member has no backup location: start all members with --backup-url")]
    NoLocation,
    #[error("no backup was made: the leader, {0}, has no --backup-url")]
    LeaderCannot(String),
    #[error("no backup was made: no leader answers")]
    NoUploader,
    #[error("no backup was made: {0}")]
    Failed(String),
}

impl Doctor {
    /// The state of the backups as the uploader knows it, or else as this member does.
    pub(crate) async fn backup_status(&self) -> Result<BackupStatusResponse, LocationError> {
        let leader = self.leader_report(ReportRequest::default()).await;
        let uploader = leader.filter(|(_, report)| uploads(report) && report.location.is_some());
        let (uploader, report) = uploader.unwrap_or_else(|| (String::new(), self.report()));
        let state = report.location.filter(|it| !it.url.is_empty());
        let state = state.ok_or(LocationError::NoLocation)?;
        let age_seconds = report.backups.unwrap_or_default().age_seconds;
        Ok(BackupStatusResponse {
            url: state.url,
            folder: state.folder,
            uploader,
            restorable_revision: state.restorable_revision.unwrap_or(0),
            age_seconds,
            is_late: are_uploads_late(age_seconds, self.backup_interval()),
            spans: state.spans.into_iter().map(span).collect(),
            last_error: state.last_error,
            last_error_age_seconds: state.last_error_age_seconds,
            damaged_count: state.damaged_count,
            refuses_deletes: state.refuses_deletes,
        })
    }

    /// Waits until a leader has uploaded a full backup and read it back. A new leader is asked again.
    pub(crate) async fn save_backup(&self) -> Result<SaveBackupResponse, LocationError> {
        let request = ReportRequest {
            backup_request: rand::random::<u64>().max(1),
            ..ReportRequest::default()
        };
        let patience = UPLOADER_ELECTIONS_MAX * self.election_timeout();
        let mut deadline = Instant::now() + patience;
        while Instant::now() < deadline {
            if let Some((name, report)) = self.leader_report(request).await {
                if uploads(&report) {
                    deadline = Instant::now() + patience;
                }
                let state = report.location.filter(|it| !it.url.is_empty());
                let answers = state.ok_or(LocationError::LeaderCannot(name))?.answers;
                if let Some(answer) =
                    answers.into_iter().find(|it| it.request == request.backup_request)
                {
                    return result_of(answer);
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(LocationError::NoUploader)
    }
}

fn uploads(report: &Report) -> bool {
    report.backups.is_some_and(|state| state.is_uploader)
}

fn result_of(answer: BackupAnswer) -> Result<SaveBackupResponse, LocationError> {
    match answer.error.is_empty() {
        true => Ok(SaveBackupResponse { revision: answer.revision, bytes: answer.bytes }),
        false => Err(LocationError::Failed(answer.error)),
    }
}

fn span(saved: SavedSpan) -> BackupSpan {
    let SavedSpan { from_revision, to_revision, from_unix_seconds, to_unix_seconds, bytes } = saved;
    BackupSpan { from_revision, to_revision, from_unix_seconds, to_unix_seconds, bytes }
}
