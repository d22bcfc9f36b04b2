//! The paths in a member's settings.

use std::collections::BTreeSet;
use std::path::PathBuf;

use kvorum_peer::url::Address;

use super::MemberConfig;
use super::auth::TokenOptions;
use super::logs::LogOutput;
use super::security::{CLIENT_FLAGS, PEER_FLAGS};

impl MemberConfig {
    /// The files that the member only reads: certificates, keys and secrets.
    pub(crate) fn input_files(&self) -> Vec<PathBuf> {
        let files = self.input_files_by_flag().into_iter().map(|(_, path)| path);
        files.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// The [input files](MemberConfig::input_files), each with the flag that names it.
    pub(super) fn input_files_by_flag(&self) -> Vec<(&'static str, PathBuf)> {
        let mut files = Vec::new();
        let mut add =
            |flag, path: Option<&PathBuf>| files.extend(path.map(|path| (flag, path.clone())));
        for (port, flags) in
            [(&self.security.clients, CLIENT_FLAGS), (&self.security.peers, PEER_FLAGS)]
        {
            let Some(tls) = &port.tls else { continue };
            let pairs = [
                (&tls.certificate, flags.certificate),
                (&tls.client_certificate, flags.client_certificate),
            ];
            for (pair, [certificate_flag, key_flag]) in pairs {
                add(certificate_flag, pair.as_ref().map(|pair| &pair.certificate));
                add(key_flag, pair.as_ref().map(|pair| &pair.key));
            }
            add(flags.trusted_ca, tls.trusted_ca.as_ref());
            add(flags.revoked, tls.revoked.as_ref());
        }
        if let TokenOptions::Jwt(jwt) = &self.auth.tokens {
            add("auth-token", jwt.public_key.as_ref());
            add("auth-token", jwt.private_key.as_ref());
        }
        add("external-jwks-file", self.external.jwt.as_ref().map(|jwt| &jwt.jwks_file));
        add("root-password-file", self.auth.root_password_file.as_ref());
        add("backup-identity", self.backup.identity_file.as_ref());
        let autopilot = self.role.autopilot.as_ref();
        add(
            "autopilot-secret-file",
            autopilot.and_then(|autopilot| autopilot.secret_file.as_ref()),
        );
        files
    }

    /// The files and directories that the member creates or writes: its data, its logs and its Unix sockets.
    pub(crate) fn output_paths(&self) -> Vec<PathBuf> {
        let mut paths = vec![self.storage.data_dir.clone()];
        paths.extend(self.storage.wal_dir.clone());
        paths.extend(self.telemetry.log.outputs.iter().filter_map(|output| match output {
            LogOutput::File(path) => Some(path.clone()),
            LogOutput::Stderr | LogOutput::Stdout | LogOutput::Journal => None,
        }));
        paths.extend(self.audit.as_ref().map(|audit| audit.file.clone()));
        paths.extend(self.socket_files());
        paths
    }

    /// The Unix sockets on which the member listens.
    pub(crate) fn socket_files(&self) -> Vec<PathBuf> {
        let network = &self.network;
        let urls =
            [&network.listen_client_urls, &network.listen_peer_urls, &network.listen_metrics_urls];
        let urls = urls.into_iter().flatten().chain(&self.gateway.listen_http_urls);
        let files = urls.filter_map(|url| match url.address() {
            Address::Unix(path) => Some(PathBuf::from(path)),
            Address::Tcp { .. } => None,
        });
        files.collect()
    }
}
