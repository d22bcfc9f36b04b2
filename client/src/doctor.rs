//! The call that examines a cluster. Only kvorum's servers have it, not etcd's.

use kvorum_proto::admin::doctor_client::DoctorClient;
use kvorum_proto::admin::{DiagnoseRequest, DiagnoseResponse};

use crate::client::Client;
use crate::error::Error;
use crate::retry::Class;

/// The faults of a cluster.
///
/// ```no_run
/// # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
/// for finding in client.diagnose().await?.findings {
///     println!("{}: {}. {}", finding.kind, finding.evidence, finding.remedy);
/// }
/// # Ok(())
/// # }
/// ```
impl Client {
    /// Has the answering member examine all members. It needs the privilege `monitor`, and no leader.
    pub async fn diagnose(&self) -> Result<DiagnoseResponse, Error> {
        self.unary(Class::Repeatable, DoctorClient::new, DoctorClient::diagnose, DiagnoseRequest {})
            .await
    }
}
