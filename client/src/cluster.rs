//! Cluster membership: listing, adding, removing, updating and promoting members.

use kvorum_proto::api::etcdserverpb::cluster_client::ClusterClient;
use kvorum_proto::api::etcdserverpb::{
    MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse,
};

use crate::client::Client;
use crate::error::Error;
use crate::peer_url;
use crate::retry::Class;

/// Membership of the cluster.
///
/// ```no_run
/// # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
/// let urls = vec!["http://10.0.0.4:2380".to_owned()];
/// let id = client.member_add(urls, true).await?.member.expect("it was added").id;
/// // ... start the member, and wait until it has caught up ...
/// client.member_promote(id).await?;
/// client.member_update(id, vec!["http://10.0.0.5:2380".to_owned()]).await?;
/// for member in client.member_list(true).await?.members {
///     println!("{:x} is {}", member.id, member.name);
/// }
/// client.member_remove(id).await?;
/// # Ok(())
/// # }
/// ```
impl Client {
    /// Lists the members, sorted by id. With `linearizable` the answering member first makes sure that its list is up
    /// to date.
    pub async fn member_list(&self, linearizable: bool) -> Result<MemberListResponse, Error> {
        let request = MemberListRequest { linearizable };
        self.unary(Class::Repeatable, ClusterClient::new, ClusterClient::member_list, request).await
    }

    /// Adds a member with these peer URLs, as a voter or, with `is_learner`, as a learner without a vote. Start the new
    /// member after this call.
    pub async fn member_add(
        &self,
        peer_urls: Vec<String>,
        is_learner: bool,
    ) -> Result<MemberAddResponse, Error> {
        peer_url::check(&peer_urls)?;
        let request = MemberAddRequest { peer_ur_ls: peer_urls, is_learner };
        self.unary(Class::Once, ClusterClient::new, ClusterClient::member_add, request).await
    }

    /// Removes a member permanently: it stops, and its id is never used again.
    pub async fn member_remove(&self, id: u64) -> Result<MemberRemoveResponse, Error> {
        self.unary(
            Class::Once,
            ClusterClient::new,
            ClusterClient::member_remove,
            MemberRemoveRequest { id },
        )
        .await
    }

    /// Changes the peer URLs of a member, at which the other members reach it.
    pub async fn member_update(
        &self,
        id: u64,
        peer_urls: Vec<String>,
    ) -> Result<MemberUpdateResponse, Error> {
        peer_url::check(&peer_urls)?;
        let request = MemberUpdateRequest { id, peer_ur_ls: peer_urls };
        self.unary(Class::Once, ClusterClient::new, ClusterClient::member_update, request).await
    }

    /// Promotes a learner that has caught up to a voter.
    pub async fn member_promote(&self, id: u64) -> Result<MemberPromoteResponse, Error> {
        self.unary(
            Class::Once,
            ClusterClient::new,
            ClusterClient::member_promote,
            MemberPromoteRequest { id },
        )
        .await
    }
}
