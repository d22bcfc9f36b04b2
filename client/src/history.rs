//! History by time: the revision that was current at a time, and the changes of a key. Only kvorum's servers have these
//! calls, not etcd's.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use kvorum_proto::admin::history_client::HistoryClient;
use kvorum_proto::admin::{ChangesRequest, ChangesResponse, KeyChange, RevisionAtRequest};
use kvorum_proto::api::etcdserverpb::RangeRequest;
use kvorum_proto::api::mvccpb::KeyValue;
use tonic::Code;

use crate::client::Client;
use crate::error::Error;
use crate::retry::Class;

/// A put or a deletion of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The revision of the change.
    pub revision: i64,
    /// The leader's clock at the change, in whole seconds. `None` if the leader was of an older version, or its clock was
    /// wrong.
    pub time: Option<SystemTime>,
    /// The value that was put. `None` for a deletion.
    pub value: Option<Bytes>,
    /// The number of puts since the key was created: 1 for the put that created it, 0 for a deletion.
    pub version: i64,
    /// The lease that the put attached the key to; 0 for none.
    pub lease: i64,
}

/// The changes of a key since the last compaction, the newest first, from [`Client::history`].
#[must_use = "changes are read only when they are asked for"]
pub struct History {
    client: Client,
    /// The request for the next page; `None` after the last one.
    request: Option<ChangesRequest>,
    page: std::vec::IntoIter<KeyChange>,
}

/// History by time. It reaches back to the last compaction, and is exact to a second.
///
/// ```no_run
/// # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
/// use std::time::{Duration, SystemTime};
///
/// let earlier = SystemTime::now() - Duration::from_secs(600);
/// println!("ten minutes ago: {:?}", client.get_at("config/mode", earlier).await?);
///
/// let mut history = client.history("config/mode");
/// while let Some(change) = history.next().await? {
///     println!("{:?} at {:?}", change.value, change.time);
/// }
/// # Ok(())
/// # }
/// ```
impl Client {
    /// Returns the revision that was current at a time, for the field `revision` of any read, or to start a watch after it.
    /// Changes that were made later within the same second count. For a future time it is the newest revision.
    ///
    /// - [`Error::Etcd`] with `Compacted`: the time is before the last compaction.
    /// - [`Error::TimeUnknown`]: the revisions around the time have none.
    /// - [`Error::NoHistoryService`]: the server is an etcd, or an older kvorum.
    pub async fn revision_at(&self, time: SystemTime) -> Result<i64, Error> {
        let unix_seconds = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        self.revision_at_with(RevisionAtRequest { unix_seconds, serializable: false }).await
    }

    /// Returns the revision that was current at a time, with all options of the request.
    pub async fn revision_at_with(&self, request: RevisionAtRequest) -> Result<i64, Error> {
        let answer =
            self.unary(Class::Repeatable, HistoryClient::new, HistoryClient::revision_at, request);
        Ok(answer.await.map_err(explained)?.revision)
    }

    /// Reads one key as it was at a time. Returns `None` if it did not exist then. Fails as [`Client::revision_at`] does.
    pub async fn get_at(
        &self,
        key: impl Into<Bytes>,
        time: SystemTime,
    ) -> Result<Option<KeyValue>, Error> {
        let revision = self.revision_at(time).await?;
        let request = RangeRequest { key: key.into(), revision, ..Default::default() };
        Ok(self.range(request).await?.kvs.pop())
    }

    /// Reads the changes of a key, also of one that is deleted now.
    pub fn history(&self, key: impl Into<Bytes>) -> History {
        let request = ChangesRequest { key: key.into(), ..Default::default() };
        History { client: self.clone(), request: Some(request), page: Vec::new().into_iter() }
    }

    /// Reads one page of a key's changes, with all options of the request.
    pub async fn changes(&self, request: ChangesRequest) -> Result<ChangesResponse, Error> {
        let request = ChangesRequest { key: self.namespace.key(request.key)?, ..request };
        let bytes_max = self.config().response_bytes_max;
        let answer = self.call(Class::Repeatable, request, |channel, request| async move {
            HistoryClient::new(channel).max_decoding_message_size(bytes_max).changes(request).await
        });
        answer.await.map_err(explained)
    }
}

impl History {
    /// Returns the next older change, or `None` after the oldest. After an error, the next call tries again.
    ///
    /// - [`Error::Etcd`] with `Compacted`: the older changes were compacted meanwhile.
    /// - [`Error::NoHistoryService`]: the server is an etcd, or an older kvorum.
    pub async fn next(&mut self) -> Result<Option<Change>, Error> {
        loop {
            if let Some(change) = self.page.next() {
                return Ok(Some(change.into()));
            }
            let Some(request) = self.request.clone() else { return Ok(None) };
            let page = self.client.changes(request.clone()).await?;
            let max_revision = page.next_revision;
            self.request = (max_revision > 0).then_some(ChangesRequest { max_revision, ..request });
            self.page = page.changes.into_iter();
        }
    }
}

impl From<KeyChange> for Change {
    fn from(change: KeyChange) -> Change {
        let KeyChange { revision, unix_seconds, version, value, lease } = change;
        let time = UNIX_EPOCH.checked_add(Duration::from_secs(unix_seconds));
        let time = time.filter(|_| unix_seconds != 0);
        Change { revision, time, value: (version != 0).then_some(value), version, lease }
    }
}

/// Gives the errors of the History service their own variants.
fn explained(error: Error) -> Error {
    match error {
        Error::Status(status) if status.code() == Code::Unimplemented => Error::NoHistoryService,
        Error::Status(status) if status.code() == Code::NotFound => {
            Error::TimeUnknown { reason: status.message().to_owned() }
        }
        other => other,
    }
}
