//! Calls about space: usage by folder, quotas by prefix, and leases by user. Only kvorum's servers have them, not etcd's.

use bytes::Bytes;
use kvorum_proto::admin::leases_client::LeasesClient;
use kvorum_proto::admin::space_client::SpaceClient;
use kvorum_proto::admin::{
    CountLeasesRequest, DeleteQuotaRequest, ListQuotasRequest, MeasureRequest, MeasureResponse,
    Quota, QuotaUsage, SetQuotaRequest, Usage, UserLeases,
};

use crate::client::Client;
use crate::error::Error;
use crate::retry::Class;

/// Usage and quotas. Bytes are the lengths of keys and values. An etcd answers with the code `Unimplemented`.
///
/// ```no_run
/// # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
/// use kvorum_client::admin::{MeasureRequest, Quota};
///
/// let request = MeasureRequest { prefix: "tenants/".into(), depth: 1, folder_limit: 10, ..Default::default() };
/// for tenant in client.measure(request).await?.folders {
///     println!("{:?} uses {:?}", tenant.name, tenant.usage);
///     client.set_quota(Quota { prefix: tenant.name, live_bytes_max: Some(1 << 30), ..Default::default() }).await?;
/// }
/// # Ok(())
/// # }
/// ```
impl Client {
    /// Sums up the keys with a prefix by folder. Without the privilege `monitor`, only keys that the user may read count.
    pub async fn measure(&self, request: MeasureRequest) -> Result<MeasureResponse, Error> {
        let request = MeasureRequest { prefix: self.namespace.join(&request.prefix), ..request };
        let bytes_max = self.config().response_bytes_max;
        let answer = self.call(Class::Repeatable, request, |channel, request| async move {
            SpaceClient::new(channel).max_decoding_message_size(bytes_max).measure(request).await
        });
        let mut answer = answer.await?;
        for named in answer.total.iter_mut().chain(&mut answer.folders).chain(&mut answer.keys) {
            named.name = self.namespace.stripped(&named.name).unwrap_or_default();
        }
        Ok(answer)
    }

    /// Sets the quota of a prefix, in place of any that it has. Returns the usage of the prefix.
    pub async fn set_quota(&self, quota: Quota) -> Result<Usage, Error> {
        let quota = Some(Quota { prefix: self.namespace.join(&quota.prefix), ..quota });
        let answer = self.unary(
            Class::Repeatable,
            SpaceClient::new,
            SpaceClient::set_quota,
            SetQuotaRequest { quota },
        );
        Ok(answer.await?.usage.unwrap_or_default())
    }

    /// Deletes the quota of a prefix. Fails with the code `NotFound` if there is none.
    pub async fn delete_quota(&self, prefix: impl Into<Bytes>) -> Result<(), Error> {
        let request = DeleteQuotaRequest { prefix: self.namespace.join(&prefix.into()) };
        let answer = self.unary(Class::Once, SpaceClient::new, SpaceClient::delete_quota, request);
        answer.await.map(drop)
    }

    /// Lists the quotas with their usage, sorted by prefix.
    pub async fn quotas(&self) -> Result<Vec<QuotaUsage>, Error> {
        let bytes_max = self.config().response_bytes_max;
        let answer =
            self.call(Class::Repeatable, ListQuotasRequest {}, |channel, request| async move {
                SpaceClient::new(channel)
                    .max_decoding_message_size(bytes_max)
                    .list_quotas(request)
                    .await
            });
        let within = answer.await?.quotas.into_iter().filter_map(|mut listed| {
            let quota = listed.quota.as_mut()?;
            quota.prefix = self.namespace.stripped(&quota.prefix)?;
            Some(listed)
        });
        Ok(within.collect())
    }

    /// Counts the leases of each user, the one with the most first. A user without the privilege `monitor` gets only its own.
    pub async fn count_leases(
        &self,
        request: CountLeasesRequest,
    ) -> Result<Vec<UserLeases>, Error> {
        let answer = self.unary(Class::Repeatable, LeasesClient::new, LeasesClient::count, request);
        Ok(answer.await?.users)
    }
}
