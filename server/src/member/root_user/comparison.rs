//! Compares root's password with the file, and resets it on request.

use kvorum_auth::{AuthState, ROOT, Secret};
use kvorum_consensus::ProposeError;
use kvorum_proto::entry::AuthChangePassword;
use kvorum_proto::entry::auth_change::Change;
use tracing::{info, warn};

use super::RootUser;

/// The inputs of a comparison. It costs a hash, so it is repeated only when they change.
#[derive(Eq, PartialEq)]
pub(super) struct Compared {
    password: String,
    /// `None` if root was added without a password.
    hash: Option<Secret>,
}

impl RootUser {
    /// Compares the two passwords unless they are those in `last`. An error is that of a reset, which the next call repeats.
    pub(super) async fn compare(
        &mut self,
        last: &mut Option<Compared>,
    ) -> Result<(), ProposeError> {
        let is_unchanged = *last == Some(self.inputs(&self.member.reader().auth().state()));
        // A lagging member may have an old hash and an old revision.
        if is_unchanged || self.member.read_barrier().await.is_err() {
            return Ok(());
        }
        let state = self.member.reader().auth().state();
        let inputs = self.inputs(&state);
        let passwords = &self.authenticator.passwords;
        let differs = match &inputs.hash {
            Some(hash) => !passwords.matches(inputs.password.clone(), hash.reveal()).await,
            None => false,
        };
        if differs && self.reset_at == Some(state.revision()) {
            return self.reset().await;
        }
        let auth_revision = state.revision();
        if let Some(reset_at) = self.reset_at.take().filter(|it| *it > auth_revision) {
            warn!(
                auth_revision,
                reset_at,
                "--reset-root-password is above the auth revision; correct or remove it, or a later start may reset the password"
            );
        }
        if inputs.hash.is_none() {
            warn!(
                "root was added without a password, so that in --root-password-file has no effect; use a certificate for root"
            );
        } else if differs {
            warn!(
                auth_revision,
                "root's password is not that in --root-password-file; run `kvorumctl user passwd root`, correct the file, or \
                 restart with this auth revision in --reset-root-password"
            );
        }
        self.doctor.observe_root_password(differs);
        *last = Some(inputs);
        Ok(())
    }

    fn inputs(&self, state: &AuthState) -> Compared {
        let hash = state.user(ROOT).and_then(|root| root.password()).cloned();
        Compared { password: self.file.password().to_owned(), hash }
    }

    async fn reset(&self) -> Result<(), ProposeError> {
        let change = AuthChangePassword { name: ROOT.into(), password_hash: self.hash().await };
        self.propose(Change::ChangePassword(change)).await?;
        info!(
            "reset root's password to that in --root-password-file, because of --reset-root-password"
        );
        Ok(())
    }
}
