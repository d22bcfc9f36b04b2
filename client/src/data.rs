//! Calls about the data of members: comparison, checks of the disk, and progress of a defragmentation. Only kvorum's
//! servers have them, not etcd's.

use kvorum_proto::admin::data_client::DataClient;
use kvorum_proto::admin::disk_client::DiskClient;
use kvorum_proto::admin::{
    CheckDiskRequest, CheckDiskResponse, CompareRequest, CompareResponse, DefragmentationRequest,
    DefragmentationResponse,
};

use crate::client::Client;
use crate::error::Error;
use crate::retry::Class;

/// Comparison of the members' data, and the progress of a defragmentation.
///
/// ```no_run
/// # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
/// for member in client.compare_members().await?.members.iter().filter(|member| member.is_corrupt) {
///     println!("{:x} differs from the others", member.member_id);
/// }
/// let progress = client.at("db-1:2379")?.defragmentation().await?;
/// println!("{} of {} bytes are moved", progress.moved_bytes, progress.total_bytes);
/// # Ok(())
/// # }
/// ```
impl Client {
    /// Compares the data of all members. Members that differ from most others get the alarm CORRUPT.
    pub async fn compare_members(&self) -> Result<CompareResponse, Error> {
        self.unary(Class::Repeatable, DataClient::new, DataClient::compare, CompareRequest {}).await
    }

    /// Has the answering member verify all its files and mend damaged records, unless it does so already. Returns at once:
    /// call [`Client::disk_check`] at the [same member](Client::at) until the check is done.
    pub async fn start_disk_check(&self) -> Result<CheckDiskResponse, Error> {
        self.check_disk(CheckDiskRequest { start: true }).await
    }

    /// Returns the progress or the result of the answering member's last check of its disk.
    pub async fn disk_check(&self) -> Result<CheckDiskResponse, Error> {
        self.check_disk(CheckDiskRequest { start: false }).await
    }

    async fn check_disk(&self, request: CheckDiskRequest) -> Result<CheckDiskResponse, Error> {
        self.unary(Class::Repeatable, DiskClient::new, DiskClient::check, request).await
    }

    /// Returns the progress of the answering member's defragmentation.
    pub async fn defragmentation(&self) -> Result<DefragmentationResponse, Error> {
        self.unary(
            Class::Repeatable,
            DataClient::new,
            DataClient::defragmentation,
            DefragmentationRequest {},
        )
        .await
    }
}
