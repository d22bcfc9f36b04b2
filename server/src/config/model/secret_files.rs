//! Refuses a secret that was given in place of the path of its file. Errors, the log and the doctor's report would repeat that path.

use std::path::Path;

use kvorum_client::secrets::contains_secret;

use super::MemberConfig;
use super::auth::TokenOptions;
use crate::config::error::ProtectionError;

impl MemberConfig {
    /// Refuses a path that has the form of a key or a token, unless a file has that name.
    pub(crate) fn check_paths_for_keys(&self) -> Result<(), ProtectionError> {
        let mut files = self.input_files_by_flag().into_iter();
        match files.find(|(_, path)| contains_secret(&path.to_string_lossy()) && !path.exists()) {
            Some((flag, _)) => Err(ProtectionError::SecretAsPath { flag }),
            None => Ok(()),
        }
    }

    /// Refuses a missing file with a password, if its path may be the password itself. A password has no form to know it by.
    pub(crate) fn check_paths_for_passwords(&self) -> Result<(), ProtectionError> {
        let has_shared_secret = matches!(&self.auth.tokens, TokenOptions::Jwt(jwt) if jwt.sign_method.starts_with("HS"));
        for (flag, path) in self.input_files_by_flag() {
            let holds_password = match flag {
                "root-password-file" | "autopilot-secret-file" => true,
                "auth-token" => has_shared_secret,
                _ => false,
            };
            if holds_password && !is_clearly_path(&path) {
                return Err(ProtectionError::MissingSecretFile { flag });
            }
        }
        Ok(())
    }
}

/// True if a path or one of its directories exists, or if it is absolute and spelt as paths usually are.
fn is_clearly_path(path: &Path) -> bool {
    let is_usual = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "/._-".contains(c);
    let mut below_root = path.ancestors().filter(|ancestor| ancestor.parent().is_some());
    below_root.any(|ancestor| ancestor.symlink_metadata().is_ok())
        || (path.is_absolute() && path.to_string_lossy().chars().all(is_usual))
}
