//! Status and maintenance of one member. Call through [`Client::at`] to choose the member.

use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::api::etcdserverpb::downgrade_request::DowngradeAction;
use kvorum_proto::api::etcdserverpb::maintenance_client::MaintenanceClient;
use kvorum_proto::api::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, DefragmentRequest, DefragmentResponse,
    DowngradeRequest, DowngradeResponse, HashKvRequest, HashKvResponse, MoveLeaderRequest,
    MoveLeaderResponse, StatusRequest, StatusResponse,
};

use crate::client::Client;
use crate::error::Error;
use crate::retry::Class;

/// The header of a status response that has the member's version of kvorum.
const VERSION_HEADER: &str = "kvorum-version";

/// The header of a snapshot or a hash that a member has made without a quorum.
const MAY_BE_STALE_HEADER: &str = "kvorum-may-be-stale";

/// Status and maintenance of members.
///
/// ```no_run
/// # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
/// use kvorum_client::api::etcdserverpb::downgrade_request::DowngradeAction;
///
/// let member = client.at("db-1:2379")?;
/// let status = member.status().await?;
/// let (_, kvorum_version) = member.status_with_version().await?;
/// println!("it is kvorum {kvorum_version:?}");
/// println!("{} holds {} bytes", status.version, status.db_size);
/// println!("its checksum is {:08x}", member.hash_kv(0).await?.hash);
/// member.defragment().await?;
/// let own_id = status.header.unwrap_or_default().member_id;
/// if status.leader == own_id {
///     let members = client.member_list(true).await?.members;
///     if let Some(other) = members.iter().find(|other| other.id != own_id) {
///         member.move_leader(other.id).await?;
///     }
/// }
///
/// for alarm in client.alarm_list().await?.alarms {
///     client.alarm_disarm(alarm).await?;
/// }
/// client.alarm_disarm_all().await?;
/// client.downgrade(DowngradeAction::Validate, "3.6").await?;
/// # Ok(())
/// # }
/// ```
impl Client {
    /// Returns the status of the answering member.
    pub async fn status(&self) -> Result<StatusResponse, Error> {
        self.unary(
            Class::Repeatable,
            MaintenanceClient::new,
            MaintenanceClient::status,
            StatusRequest {},
        )
        .await
    }

    /// Returns the status of the answering member, and its version of kvorum. The status itself names the version of etcd
    /// that the member stands in for. An etcd has no such version, and kvorum tells it from 0.3.0 on.
    pub async fn status_with_version(&self) -> Result<(StatusResponse, Option<String>), Error> {
        self.call(Class::Repeatable, StatusRequest {}, |channel, request| async move {
            let response = MaintenanceClient::new(channel).status(request).await?;
            let version = response.metadata().get(VERSION_HEADER).and_then(|it| it.to_str().ok());
            let version = version.map(str::to_owned);
            Ok(response.map(|status| (status, version)))
        })
        .await
    }

    /// Returns a checksum of the answering member's keys and their history up to `revision`; 0 means the newest
    /// revision.
    pub async fn hash_kv(&self, revision: i64) -> Result<HashKvResponse, Error> {
        let request = HashKvRequest { revision };
        self.unary(Class::Repeatable, MaintenanceClient::new, MaintenanceClient::hash_kv, request)
            .await
    }

    /// Like [`Client::hash_kv`]. Also returns true if the member had no quorum, so that the hash may lack acknowledged writes.
    /// etcd, and kvorum before 0.5.0, do not tell.
    pub async fn hash_kv_with_staleness(
        &self,
        revision: i64,
    ) -> Result<(HashKvResponse, bool), Error> {
        self.call(Class::Repeatable, HashKvRequest { revision }, |channel, request| async move {
            let response = MaintenanceClient::new(channel).hash_kv(request).await?;
            let may_be_stale = may_be_stale(&response);
            Ok(response.map(|hash| (hash, may_be_stale)))
        })
        .await
    }

    /// Lists the active alarms of all members.
    pub async fn alarm_list(&self) -> Result<AlarmResponse, Error> {
        self.alarm(AlarmAction::Get, AlarmMember::default()).await
    }

    /// Disarms one alarm. The answer lists it if it was active.
    pub async fn alarm_disarm(&self, alarm: AlarmMember) -> Result<AlarmResponse, Error> {
        self.alarm(AlarmAction::Deactivate, alarm).await
    }

    /// Disarms all active alarms, one after the other. As with etcd's own client, the answer has no header.
    pub async fn alarm_disarm_all(&self) -> Result<AlarmResponse, Error> {
        let mut ended = AlarmResponse::default();
        for alarm in self.alarm_list().await?.alarms {
            ended.alarms.extend(self.alarm_disarm(alarm).await?.alarms);
        }
        Ok(ended)
    }

    /// Raises an alarm. While the alarm CORRUPT stands, the cluster refuses every write.
    ///
    /// ```no_run
    /// # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
    /// use kvorum_client::api::etcdserverpb::{AlarmMember, AlarmType};
    ///
    /// let read_only = AlarmMember { member_id: 0, alarm: AlarmType::Corrupt.into() };
    /// client.alarm_raise(read_only).await?;
    /// // ... work while nothing changes ...
    /// client.alarm_disarm(read_only).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn alarm_raise(&self, alarm: AlarmMember) -> Result<AlarmResponse, Error> {
        self.alarm(AlarmAction::Activate, alarm).await
    }

    async fn alarm(&self, action: AlarmAction, alarm: AlarmMember) -> Result<AlarmResponse, Error> {
        let AlarmMember { member_id, alarm } = alarm;
        let request = AlarmRequest { action: action.into(), member_id, alarm };
        self.unary(Class::Repeatable, MaintenanceClient::new, MaintenanceClient::alarm, request)
            .await
    }

    /// Transfers the leadership to another member. Only the leader accepts this call.
    pub async fn move_leader(&self, target: u64) -> Result<MoveLeaderResponse, Error> {
        let request = MoveLeaderRequest { target_id: target };
        self.unary(
            Class::Repeatable,
            MaintenanceClient::new,
            MaintenanceClient::move_leader,
            request,
        )
        .await
    }

    /// Defragments the store of the answering member, which returns unused disk space to the file system.
    pub async fn defragment(&self) -> Result<DefragmentResponse, Error> {
        self.unary(
            Class::Once,
            MaintenanceClient::new,
            MaintenanceClient::defragment,
            DefragmentRequest {},
        )
        .await
    }

    /// Checks, starts or cancels a downgrade of the cluster to an earlier version, as `action` says.
    pub async fn downgrade(
        &self,
        action: DowngradeAction,
        version: impl Into<String>,
    ) -> Result<DowngradeResponse, Error> {
        let request = DowngradeRequest { action: action.into(), version: version.into() };
        self.unary(Class::Once, MaintenanceClient::new, MaintenanceClient::downgrade, request).await
    }
}

/// True if the member says that it has answered without a quorum.
pub(crate) fn may_be_stale<T>(response: &tonic::Response<T>) -> bool {
    response.metadata().get(MAY_BE_STALE_HEADER).is_some_and(|value| value == "true")
}
