//! Former names that released programs use.

use std::sync::Arc;

use kvorum_auth::AuthState;

use crate::auth_reader::AuthReader;
use crate::reader::MachineReader;

impl AuthReader {
    /// The former name of [`AuthReader::state`].
    #[deprecated(note = "use `state`")]
    pub fn rules(&self) -> Arc<AuthState> {
        self.state()
    }
}

impl MachineReader {
    /// The former name of [`MachineReader::cluster_version`].
    #[deprecated(note = "use `cluster_version`")]
    pub fn level(&self) -> u32 {
        self.cluster_version()
    }
}
