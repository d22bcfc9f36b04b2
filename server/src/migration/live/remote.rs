//! A running cluster, with the calls that a migration makes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kvorum_client::retry::Class;
use kvorum_client::{Client, Config, Credentials, Error, EtcdError, TlsConfig};
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_proto::api::mvccpb::KeyValue;
use prost::Message;
use tonic::{Code, Status};

use super::error::{MigrateError, Result};
use crate::migration::access::{SourceSettings, SourceUser};
use crate::migration::relay::{API_VERSION, Accounts, AuthStatus, EVERY_KEY, revision_request};

/// Time limit for a call that reads all data.
pub(super) const WORK_TIME_MAX: Duration = Duration::from_secs(600);
/// Idle time after which a connection is pinged, and the time for the answer. Servers allow a ping every 5 s.
const PING_INTERVAL: Duration = Duration::from_secs(6);
const PING_TIME_MAX: Duration = Duration::from_secs(4);
/// Number of keys in a sample.
const SAMPLE_KEYS_MAX: i64 = 100;

/// A cluster. Calls have a time limit, and are repeated at other members where that does no harm.
#[derive(Clone)]
pub(super) struct Remote {
    pub(super) client: Client,
    tls: TlsConfig,
}

/// A member of a cluster that has started.
pub(super) struct RemoteMember {
    pub(super) name: String,
    /// An endpoint at which it has answered.
    pub(super) endpoint: Option<String>,
}

/// The number of keys at a revision, and the first of them without their values and leases.
pub(super) type Sample = (i64, Vec<KeyValue>);

impl Remote {
    /// Reads the certificates. Connections are opened when they are needed.
    pub(super) fn new(settings: &SourceSettings) -> Result<Remote> {
        let files = &settings.tls;
        let certificate = files.client_certificate.as_ref().or(files.certificate.as_ref());
        let tls = TlsConfig {
            ca_file: files.trusted_ca.clone(),
            certificate: certificate.map(|pair| (pair.certificate.clone(), pair.key.clone())),
            server_name: files.server_name.clone(),
            ..TlsConfig::default()
        };
        let config = Config {
            keep_alive_interval: Some(PING_INTERVAL),
            keep_alive_timeout: PING_TIME_MAX,
            request_bytes_max: usize::MAX,
            ..Config::new(settings.endpoints.iter().map(|url| url.as_str()))
        };
        Remote::connect(config, tls, settings.user.clone())
    }

    fn connect(config: Config, tls: TlsConfig, user: Option<SourceUser>) -> Result<Remote> {
        let credentials = user.map(|user| Credentials { user: user.name, password: user.password });
        let client = Client::with_tls(Config { credentials, ..config }, tls.clone());
        Ok(Remote {
            client: client.map_err(MigrateError::setup)?.with_api_version(API_VERSION),
            tls,
        })
    }

    /// Returns this cluster with another user for its calls.
    pub(super) fn as_user(&self, user: Option<SourceUser>) -> Result<Remote> {
        Remote::connect(self.client.config().clone(), self.tls.clone(), user)
    }

    /// Returns this cluster with another time limit for each call.
    pub(super) fn with_timeout(&self, timeout: Duration) -> Remote {
        Remote { client: self.client.with_timeout(timeout), tls: self.tls.clone() }
    }

    /// One of its members.
    pub(super) fn at(&self, endpoint: &str) -> Result<Remote> {
        Ok(Remote { client: self.checked(self.client.at(endpoint))?, tls: self.tls.clone() })
    }

    pub(super) fn endpoints(&self) -> String {
        self.client.config().endpoints.join(",")
    }

    /// Names this cluster in the error of a call.
    pub(super) fn checked<T>(&self, result: Result<T, Error>) -> Result<T> {
        result.map_err(|error| {
            let reasons = self.client.unreachable_endpoints();
            let source = match error {
                Error::DeadlineExceeded
                    if reasons.len() == self.client.config().endpoints.len() =>
                {
                    let reasons: BTreeSet<String> = reasons.into_iter().map(|it| it.1).collect();
                    Error::Unreachable { reasons: Vec::from_iter(reasons).join("; ") }
                }
                error => error,
            };
            MigrateError::Call { endpoints: self.endpoints(), source: Box::new(source) }
        })
    }

    /// Makes a call for which the client has no method, or that it would not repeat.
    pub(super) async fn repeatable<A: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<A> {
        let calling =
            self.client.call_encoded(path, Class::Repeatable, request.encode_to_vec().into());
        let decoded = A::decode(self.checked(calling.await)?);
        self.checked(decoded.map_err(|error| Status::internal(error.to_string()).into()))
    }

    /// Reads keys. None if their revision was compacted.
    pub(super) async fn range(
        &self,
        request: pb::RangeRequest,
    ) -> Result<Option<pb::RangeResponse>> {
        match self.client.range(request).await {
            Err(Error::Etcd(EtcdError::Compacted)) => Ok(None),
            found => self.checked(found).map(Some),
        }
    }

    /// The current revision. With `is_linearizable`, every write that was acknowledged before is part of it.
    pub(super) async fn revision(&self, is_linearizable: bool) -> Result<i64> {
        Ok(self.header(!is_linearizable).await?.revision)
    }

    /// The id of the cluster.
    pub(super) async fn cluster(&self) -> Result<u64> {
        Ok(self.header(false).await?.cluster_id)
    }

    async fn header(&self, serializable: bool) -> Result<pb::ResponseHeader> {
        let found = self.client.range(revision_request(serializable)).await;
        Ok(self.checked(found)?.header.unwrap_or_default())
    }

    /// True if the history at a revision has not been compacted.
    pub(super) async fn has_history_at(&self, revision: i64) -> Result<bool> {
        Ok(self.range(pb::RangeRequest { revision, ..revision_request(false) }).await?.is_some())
    }

    /// The number of live keys in a range, at an earlier revision. None if that was compacted.
    pub(super) async fn count(
        &self,
        key: &Bytes,
        range_end: Bytes,
        revision: i64,
    ) -> Result<Option<i64>> {
        let request =
            pb::RangeRequest { key: key.clone(), range_end, revision, ..revision_request(false) };
        Ok(self.range(request).await?.map(|found| found.count))
    }

    /// A sample of the keys at a revision. None if that was compacted.
    pub(super) async fn sample(&self, revision: i64) -> Result<Option<Sample>> {
        let request = pb::RangeRequest {
            key: EVERY_KEY,
            range_end: EVERY_KEY,
            revision,
            limit: SAMPLE_KEYS_MAX,
            keys_only: true,
            ..pb::RangeRequest::default()
        };
        // Versions of etcd differ in whether such a response has the leases.
        let without_lease = |kv| KeyValue { lease: 0, ..kv };
        let found = self.range(request).await?;
        Ok(found.map(|found| (found.count, found.kvs.into_iter().map(without_lease).collect())))
    }

    /// The hash of all data up to a revision. None if that was compacted.
    pub(super) async fn hash(&self, revision: i64) -> Result<Option<pb::HashKvResponse>> {
        match self.client.with_timeout(WORK_TIME_MAX).hash_kv(revision).await {
            Err(Error::Etcd(EtcdError::Compacted)) => Ok(None),
            hashed => self.checked(hashed).map(Some),
        }
    }

    pub(super) async fn auth_status(&self) -> Result<AuthStatus> {
        self.checked(AuthStatus::read(&self.client).await)
    }

    pub(super) async fn accounts(&self) -> Result<Accounts> {
        self.checked(Accounts::read(&self.client).await)
    }

    /// The ids of all leases.
    pub(super) async fn leases(&self) -> Result<BTreeSet<i64>> {
        Ok(self.checked(self.client.leases().await)?.leases.iter().map(|lease| lease.id).collect())
    }

    /// The TTL in seconds with which a lease was granted. None if there is no such lease.
    pub(super) async fn lease_ttl(&self, id: i64) -> Result<Option<i64>> {
        match self.client.lease_time_to_live(id, false).await {
            Err(error) if error.code() == Code::NotFound => Ok(None),
            found => Ok(Some(self.checked(found)?.granted_ttl).filter(|ttl| *ttl > 0)),
        }
    }

    /// The member ids of the alarms that make this cluster refuse every write.
    pub(super) async fn corrupt_alarms(&self) -> Result<Vec<u64>> {
        let alarms = self.checked(self.client.alarm_list().await)?.alarms.into_iter();
        let corrupt = alarms.filter(|alarm| alarm.alarm() == pb::AlarmType::Corrupt);
        Ok(corrupt.map(|alarm| alarm.member_id).collect())
    }

    /// Makes the cluster refuse every write from now on, also after a restart.
    pub(super) async fn raise_alarm(&self, member_id: u64) -> Result<()> {
        self.checked(self.client.alarm_raise(corrupt(member_id)).await).map(drop)
    }

    /// Lets the cluster accept writes again, if no other alarm stands.
    pub(super) async fn end_alarm(&self, member_id: u64) -> Result<()> {
        self.checked(self.client.alarm_disarm(corrupt(member_id)).await).map(drop)
    }

    /// The members that have started. An advertised URL may lead elsewhere from here, so each endpoint is asked who it is.
    pub(super) async fn members(&self) -> Result<Vec<RemoteMember>> {
        let members = self.checked(self.client.member_list(true).await)?.members;
        let members = members.into_iter().filter(|member| !member.client_ur_ls.is_empty());
        let mut known = BTreeMap::new();
        for endpoint in &self.client.config().endpoints {
            known.extend(self.member_at(endpoint).await.map(|id| (id, endpoint.clone())));
        }
        let mut found = Vec::new();
        for pb::Member { id, name, client_ur_ls, .. } in members {
            let mut endpoint = known.remove(&id);
            let mut urls = client_ur_ls.into_iter();
            while let (None, Some(url)) = (&endpoint, urls.next()) {
                endpoint = (self.member_at(&url).await == Some(id)).then_some(url);
            }
            found.push(RemoteMember { name, endpoint });
        }
        Ok(found)
    }

    async fn member_at(&self, endpoint: &str) -> Option<u64> {
        let status = self.client.at(endpoint).ok()?.failing_fast().status().await.ok()?;
        Some(status.header?.member_id)
    }

    /// The result of a call that may have been made before: then the cluster answers with the error `is_done`.
    pub(super) fn once<A>(&self, answer: Result<A, Error>, is_done: EtcdError) -> Result<()> {
        match answer {
            Err(error) if error.etcd() == Some(is_done) => Ok(()),
            answer => self.checked(answer).map(drop),
        }
    }
}

fn corrupt(member_id: u64) -> pb::AlarmMember {
    pb::AlarmMember { member_id, alarm: pb::AlarmType::Corrupt.into() }
}
