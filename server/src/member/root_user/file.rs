//! `--root-password-file`: adds the user `root`, and keeps authentication on.
//!
//! Every member with the flag takes the same steps, and each step may be repeated. Clients are refused until they are done.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kvorum_auth::ROOT;
use kvorum_consensus::ProposeError;
use kvorum_peer::{CoreMember, clock};
use kvorum_proto::entry::auth_change::Change;
use kvorum_proto::entry::{AuthAddUser, AuthChange, AuthEnable, AuthUserRole, CommandKind};
use prost::Message;
use tokio::time::sleep;
use tracing::{info, warn};

use super::error::{StartError, unusable};
use crate::api::auth::{Authenticator, PASSWORD_BYTES_MAX};
use crate::config::AuthOptions;

/// The interval at which the auth state is polled. A member without the flag can switch authentication off at any time.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The password with which `root` is added.
pub(super) struct RootPassword(String);

impl RootPassword {
    /// Reads the file, if the flag is set.
    pub(super) fn read(options: &AuthOptions) -> Result<Option<RootPassword>, StartError> {
        let Some(path) = &options.root_password_file else { return Ok(None) };
        let password = std::fs::read_to_string(path).and_then(|text| password_in(&text));
        let password = password.map_err(unusable(path))?;
        Ok(Some(RootPassword(password)))
    }

    /// Runs until the member stops.
    pub(super) async fn keep_enabled(self, member: CoreMember, authenticator: Arc<Authenticator>) {
        let warnings = clock::repeat_limit();
        // A lagging member may not have applied the enabling yet, so this is checked again after a read barrier.
        let is_off = || !member.reader().auth().is_enabled();
        loop {
            if is_off() && member.read_barrier().await.is_ok() && is_off() {
                let failure = self.enable(&member, &authenticator).await.err();
                let failure = failure.filter(|error| !matches!(error, ProposeError::Stopped));
                if let Some(error) = failure
                    && let Some(suppressed) = warnings.pass(&error.to_string())
                {
                    warn!(%error, suppressed, "cannot enable authentication yet, so clients are refused; see the error");
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn enable(
        &self,
        member: &CoreMember,
        authenticator: &Authenticator,
    ) -> Result<(), ProposeError> {
        let propose = |change| {
            let request = AuthChange { change: Some(change) }.encode_to_vec();
            member.propose(CommandKind::Auth, request.into())
        };
        let has_root = || member.reader().auth().state().user(ROOT).is_some();
        if !has_root() {
            let hash = authenticator.passwords.hash(None, self.0.clone()).await;
            let password_hash = Some(hash.expect("the length was checked").into());
            let added =
                propose(Change::AddUser(AuthAddUser { name: ROOT.into(), password_hash })).await;
            // Another member may have been first.
            if !has_root() {
                added?;
            }
        }
        propose(Change::GrantRole(AuthUserRole { user: ROOT.into(), role: ROOT.into() })).await?;
        propose(Change::Enable(AuthEnable {})).await?;
        info!("enabled authentication, because of --root-password-file");
        Ok(())
    }
}

/// The password in a file, without a byte order mark or trailing line breaks.
fn password_in(text: &str) -> io::Result<String> {
    let password = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    match (1..=PASSWORD_BYTES_MAX).contains(&password.len()) && !password.contains('\n') {
        true => Ok(password.to_owned()),
        false => Err(io::Error::other(format!(
            "--root-password-file needs one line of 1 to {PASSWORD_BYTES_MAX} bytes"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_same_however_its_file_was_saved() {
        for saved in ["a b ", "a b \n", "\u{feff}a b \r\n\r\n"] {
            assert_eq!(password_in(saved).unwrap(), "a b ");
        }
        for saved in ["", "\n", "a\nb", &"a".repeat(73)] {
            assert!(password_in(saved).is_err(), "{saved:?}");
        }
    }
}
