//! Lease calls: grant, revoke, time to live, list, and a single keep-alive.

use futures_util::StreamExt;
use futures_util::stream::{once, pending};
use kvorum_proto::api::etcdserverpb::lease_client::LeaseClient;
use kvorum_proto::api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use kvorum_proto::errors::EtcdError;
use tonic::{Response, Status};

use crate::channel::Channel;
use crate::client::Client;
use crate::error::Error;
use crate::retry::Class;

/// Leases, one call at a time. [`Client::keep_alive`] keeps a lease alive for as long as it is needed.
impl Client {
    /// Grants a lease of `ttl` seconds. Servers raise a TTL that is shorter than an election takes; the answer has the
    /// actual TTL. With `id` 0 the servers choose an id.
    ///
    /// Like etcd's client, this sends the request again if the server was unavailable. That may grant a second lease
    /// that no client knows of; it expires after its TTL.
    pub async fn lease_grant(&self, ttl: i64, id: i64) -> Result<LeaseGrantResponse, Error> {
        let request = LeaseGrantRequest { ttl, id };
        self.unary(Class::Repeatable, self.lease(), LeaseClient::lease_grant, request).await
    }

    /// Revokes a lease and deletes its keys, in one revision.
    pub async fn lease_revoke(&self, id: i64) -> Result<LeaseRevokeResponse, Error> {
        let request = LeaseRevokeRequest { id };
        self.unary(Class::Repeatable, self.lease(), LeaseClient::lease_revoke, request).await
    }

    /// Returns the remaining time of a lease and, with `keys`, the keys attached to it. A TTL of -1 means that the
    /// lease does not exist. A client with a namespace gets only the keys in it.
    pub async fn lease_time_to_live(
        &self,
        id: i64,
        keys: bool,
    ) -> Result<LeaseTimeToLiveResponse, Error> {
        let request = LeaseTimeToLiveRequest { id, keys };
        let response = self
            .unary(Class::Repeatable, self.lease(), LeaseClient::lease_time_to_live, request)
            .await?;
        let keys = response.keys.iter().filter_map(|key| self.namespace.stripped(key)).collect();
        Ok(LeaseTimeToLiveResponse { keys, ..response })
    }

    /// Lists all leases that the answering member knows.
    pub async fn leases(&self) -> Result<LeaseLeasesResponse, Error> {
        self.unary(
            Class::Repeatable,
            self.lease(),
            LeaseClient::lease_leases,
            LeaseLeasesRequest {},
        )
        .await
    }

    /// Renews a lease once. Fails with [`EtcdError::LeaseNotFound`] if it does not exist.
    pub async fn keep_alive_once(&self, id: i64) -> Result<LeaseKeepAliveResponse, Error> {
        let request = LeaseKeepAliveRequest { id };
        let response = self
            .call(Class::Repeatable, request, |channel, request| {
                let mut client = self.lease()(channel);
                async move {
                    // Keep the request stream open until the answer arrives: a server may treat its end as the end of
                    // the call.
                    let request = request.map(|one| once(async move { one }).chain(pending()));
                    let mut responses = client.lease_keep_alive(request).await?.into_inner();
                    match responses.message().await? {
                        Some(message) => Ok(Response::new(message)),
                        None => Err(Status::unavailable("the stream ended")),
                    }
                }
            })
            .await?;
        if response.ttl <= 0 { Err(Error::Etcd(EtcdError::LeaseNotFound)) } else { Ok(response) }
    }

    /// Returns the constructor of the generated client, with the configured limit for responses.
    fn lease(&self) -> impl Fn(Channel) -> LeaseClient<Channel> + Copy + use<> {
        let bytes_max = self.config().response_bytes_max;
        move |channel| LeaseClient::new(channel).max_decoding_message_size(bytes_max)
    }
}
