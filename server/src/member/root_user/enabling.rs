//! Adds `root` and enables authentication.
//!
//! Every member with the flag takes the same steps, and each step may be repeated. Clients are refused until they are done.

use std::time::Duration;

use bytes::Bytes;
use kvorum_auth::ROOT;
use kvorum_consensus::ProposeError;
use kvorum_peer::clock;
use kvorum_proto::entry::auth_change::Change;
use kvorum_proto::entry::{AuthAddUser, AuthChange, AuthEnable, AuthUserRole, CommandKind};
use prost::Message;
use tokio::time::sleep;
use tracing::{info, warn};

use super::RootUser;

/// The interval at which the auth state and the file are polled. A member without the flag can switch authentication off at any time.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl RootUser {
    /// Runs until the member stops.
    pub(in crate::member) async fn run(mut self) {
        let warnings = clock::repeat_limit();
        let mut compared = None;
        loop {
            let result = match self.is_auth_enabled() {
                true => self.compare(&mut compared).await,
                false => self.enable().await,
            };
            if let Some(error) = result.err().filter(|it| !matches!(it, ProposeError::Stopped))
                && let Some(suppressed) = warnings.pass(&error.to_string())
            {
                if self.is_auth_enabled() {
                    warn!(%error, suppressed, "cannot reset root's password yet, retrying; see the error");
                } else {
                    warn!(%error, suppressed, "cannot enable authentication yet, so clients are refused; see the error");
                }
            }
            sleep(POLL_INTERVAL).await;
            self.file.reload().await;
        }
    }

    fn is_auth_enabled(&self) -> bool {
        self.member.reader().auth().is_enabled()
    }

    async fn enable(&self) -> Result<(), ProposeError> {
        // A lagging member may not have applied the enabling yet.
        if self.member.read_barrier().await.is_err() || self.is_auth_enabled() {
            return Ok(());
        }
        let has_root = || self.member.reader().auth().state().user(ROOT).is_some();
        if !has_root() {
            let root = AuthAddUser { name: ROOT.into(), password_hash: Some(self.hash().await) };
            let added = self.propose(Change::AddUser(root)).await;
            // Another member may have been first.
            if !has_root() {
                added?;
            }
        }
        self.propose(Change::GrantRole(AuthUserRole { user: ROOT.into(), role: ROOT.into() }))
            .await?;
        self.propose(Change::Enable(AuthEnable {})).await?;
        info!("enabled authentication, because of --root-password-file");
        Ok(())
    }

    /// A new hash of the password in the file.
    pub(super) async fn hash(&self) -> Bytes {
        let hashing = self.authenticator.passwords.hash(None, self.file.password().to_owned());
        hashing.await.expect("the length was checked").into()
    }

    pub(super) async fn propose(&self, change: Change) -> Result<(), ProposeError> {
        let request = AuthChange { change: Some(change) }.encode_to_vec();
        self.member.propose(CommandKind::Auth, request.into()).await.map(drop)
    }
}
