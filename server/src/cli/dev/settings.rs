//! The settings that all members of `kvorum dev` share, and the temporary files that those settings name.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use kvorum_tls::{Ca, KeyPair, Purpose};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::arguments::DevArguments;
use crate::cli::process::Failure;
use crate::config::{
    Autopilot, BackupOptions, ConsoleAccess, GatewayOptions, InitialCluster, TlsSettings,
};
use crate::embed::builder::Builder;
use crate::net::certificates::write_private;

/// Validity of the certificates of `--tls`.
const VALIDITY: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The characters of a path that would mean something else in a URL.
const ESCAPED_IN_URL: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'#').add(b'?');

/// The settings of every member.
pub(super) struct SharedSettings {
    /// Tells this cluster from others, so that a member never joins another `kvorum dev` that has taken a peer's port.
    token: String,
    initial_cluster: InitialCluster,
    pub(super) certificates: Option<Certificates>,
    pub(super) autopilot: Option<Autopilot>,
    pub(super) backup_url: Option<String>,
    witness_url: Option<String>,
}

impl SharedSettings {
    /// Creates the files that the arguments need in `dir`. Clients reach the members at `ip`.
    pub(super) fn create(
        arguments: &DevArguments,
        dir: &Path,
        ip: IpAddr,
        initial_cluster: InitialCluster,
    ) -> Result<SharedSettings, Failure> {
        let token = dir.display().to_string();
        let mut settings = SharedSettings {
            token,
            initial_cluster,
            certificates: None,
            autopilot: None,
            backup_url: None,
            witness_url: None,
        };
        if arguments.tls {
            let certificates = Certificates::make(dir, ip)
                .map_err(|error| format!("cannot make certificates: {error}"))?;
            settings.certificates = Some(certificates);
        }
        if arguments.autopilot {
            let file = dir.join("autopilot-secret");
            write_private(&file, &format!("{:032x}", rand::random::<u128>()))
                .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
            settings.autopilot = Some(Autopilot::with_secret_file(file));
        }
        if arguments.backups {
            settings.backup_url = Some(create_location(&dir.join("backups"))?);
        }
        if arguments.witness {
            settings.witness_url = Some(create_location(&dir.join("witness"))?);
        }
        Ok(settings)
    }

    /// Adds the settings to those of one member.
    pub(super) fn apply(&self, builder: Builder) -> Builder {
        let gateway = GatewayOptions { console: ConsoleAccess::Read, ..GatewayOptions::default() };
        let mut builder = builder
            .initial_cluster(self.initial_cluster.clone())
            .initial_cluster_token(&*self.token)
            .gateway(gateway)
            .backup(BackupOptions { url: self.backup_url.clone(), ..BackupOptions::default() });
        if let Some(certificates) = &self.certificates {
            builder = builder.client_tls(certificates.settings()).peer_tls(certificates.settings());
        }
        if let Some(autopilot) = &self.autopilot {
            builder = builder.autopilot(autopilot.clone());
        }
        if let Some(url) = &self.witness_url {
            builder = builder.witness_url(url);
        }
        builder
    }
}

/// Creates a folder for backups or for a witness, and returns its URL.
fn create_location(folder: &Path) -> Result<String, String> {
    std::fs::create_dir(folder)
        .map_err(|error| format!("cannot create {}: {error}", folder.display()))?;
    // This removes a doubled slash, as in `TMPDIR=/tmp//mine`, which a location's URL must not have.
    let path = folder.components().collect::<PathBuf>().display().to_string();
    Ok(format!("file://{}", utf8_percent_encode(&path, ESCAPED_IN_URL)))
}

/// The files of a CA, and of the certificates that it has signed for members and clients.
pub(super) struct Certificates {
    ca: PathBuf,
    member: KeyPair,
    client: KeyPair,
}

impl Certificates {
    pub(super) fn make(dir: &Path, ip: IpAddr) -> Result<Certificates, Failure> {
        let ca = Ca::new("kvorum dev", VALIDITY)?;
        let issue = |name: &str, purpose| -> Result<KeyPair, Failure> {
            let mut hosts = vec!["localhost".to_owned(), "127.0.0.1".to_owned(), ip.to_string()];
            hosts.dedup();
            let now = SystemTime::now();
            let issued = ca.issue(name, hosts, purpose, (now, now + VALIDITY))?;
            let file = |ending: &str| dir.join(format!("{name}{ending}.pem"));
            let pair = KeyPair::new(file(""), file("-key"));
            write_private(&pair.key, &issued.key)?;
            std::fs::write(&pair.certificate, issued.certificate)?;
            Ok(pair)
        };
        let member = issue("member", Purpose::Both)?;
        let client = issue("client", Purpose::Client)?;
        let file = dir.join("ca.pem");
        std::fs::write(&file, ca.certificate())?;
        Ok(Certificates { ca: file, member, client })
    }

    pub(super) fn settings(&self) -> TlsSettings {
        TlsSettings {
            certificate: Some(self.member.clone()),
            trusted_ca: Some(self.ca.clone()),
            client_auth: true,
            ..TlsSettings::default()
        }
    }

    /// The flags of `kvorumctl` and `etcdctl` that use the client's certificate.
    pub(super) fn flags(&self) -> String {
        let files = [&self.ca, &self.client.certificate, &self.client.key];
        let [ca, certificate, key] = files.map(|file| file.display());
        format!(" --cacert {ca} --cert {certificate} --key {key}")
    }
}
