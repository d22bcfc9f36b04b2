//! The memory allocator of one member: statistics, limits and profiles. Only kvorum's servers have these calls, not
//! etcd's.

use kvorum_proto::admin::heap_client::HeapClient;
use kvorum_proto::admin::{
    GetPolicyRequest, PolicyResponse, ProfileRequest, ProfileResponse, PurgeRequest, PurgeResponse,
    SetPolicyRequest, SetRequest, StatsRequest, StatsResponse,
};

use crate::client::Client;
use crate::error::Error;
use crate::retry::Class;

/// Size limit of a heap profile.
const PROFILE_BYTES_MAX: usize = 256 << 20;

/// Memory of one member.
impl Client {
    /// Returns statistics of the answering member's allocator; with `arenas`, also those of each arena.
    pub async fn heap_stats(&self, arenas: bool) -> Result<StatsResponse, Error> {
        self.unary(Class::Repeatable, HeapClient::new, HeapClient::stats, StatsRequest { arenas })
            .await
    }

    /// Returns the memory settings of the answering member: those in force, and those that survive a restart.
    pub async fn heap_policy(&self) -> Result<PolicyResponse, Error> {
        self.unary(Class::Repeatable, HeapClient::new, HeapClient::get_policy, GetPolicyRequest {})
            .await
    }

    /// Applies a memory policy to the answering member. With `persist` it survives a restart.
    pub async fn heap_set_policy(
        &self,
        policy: impl Into<String>,
        persist: bool,
    ) -> Result<PolicyResponse, Error> {
        let request = SetPolicyRequest { policy: policy.into(), persist };
        self.unary(Class::Once, HeapClient::new, HeapClient::set_policy, request).await
    }

    /// Changes the given memory settings of the answering member, all of them or none.
    pub async fn heap_set(&self, request: SetRequest) -> Result<PolicyResponse, Error> {
        self.unary(Class::Once, HeapClient::new, HeapClient::set, request).await
    }

    /// Makes the answering member return freed memory to the operating system, from one arena or from all.
    pub async fn heap_purge(&self, arena: Option<u32>) -> Result<PurgeResponse, Error> {
        self.unary(Class::Once, HeapClient::new, HeapClient::purge, PurgeRequest { arena }).await
    }

    /// Returns a heap profile of the answering member as a pprof file: which code holds how much memory.
    pub async fn heap_profile(&self) -> Result<ProfileResponse, Error> {
        self.call(Class::Once, ProfileRequest {}, |channel, request| async move {
            let client = HeapClient::new(channel);
            client.max_decoding_message_size(PROFILE_BYTES_MAX).profile(request).await
        })
        .await
    }
}
