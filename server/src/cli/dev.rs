//! `kvorum dev`: a temporary cluster in one process.

use std::error::Error;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use kvorum_tls::{Authority, KeyPair, Purpose};
use tempfile::TempDir;

use super::process::{Signals, failed};
use crate::config::{ConsoleAccess, GatewayOptions, TlsSettings};
use crate::embed::cluster::Cluster;
use crate::net::certificates::write_private;

/// Preferred client ports of the first members, if they are free: etcd's own port, and those of the example cluster in
/// its documentation.
const CLIENT_PORTS: [u16; 3] = [2379, 22379, 32379];

/// Validity of the certificates of `--tls`.
const VALIDITY: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Starts `member_count` members on the loopback interface and runs them until a signal or a failure. With `tls`,
/// clients and members need certificates, which are made for this cluster.
pub(crate) async fn run(member_count: usize, tls: bool) -> ExitCode {
    let mut signals = match Signals::listen() {
        Ok(signals) => signals,
        Err(error) => return failed(&format!("cannot listen for signals: {error}")),
    };
    let dir = match TempDir::with_prefix("kvorum-dev-") {
        Ok(dir) => dir,
        Err(error) => return failed(&format!("cannot make a directory for the data: {error}")),
    };
    let certificates = match tls.then(|| Certificates::make(dir.path())).transpose() {
        Ok(certificates) => certificates,
        Err(error) => return failed(&format!("cannot make certificates: {error}")),
    };
    let cluster = tokio::select! {
        started = start(&dir, member_count, certificates.as_ref()) => match started {
            Ok(cluster) => cluster,
            Err(error) => return failed(&error.to_string()),
        },
        _ = signals.next() => return ExitCode::SUCCESS,
    };
    out!("{}", greeting(&cluster, &dir, certificates.as_ref()));
    let failure = tokio::select! {
        ended = cluster.wait() => ended.err(),
        _ = signals.next() => None,
    };
    // All members end together, so there is nobody to transfer the leadership to.
    drop(cluster);
    match failure {
        None => ExitCode::SUCCESS,
        Some(failure) => failed(&failure.to_string()),
    }
}

/// The files of a CA, and of the certificates that it has signed for members and clients.
struct Certificates {
    ca: PathBuf,
    member: KeyPair,
    client: KeyPair,
}

impl Certificates {
    fn make(dir: &Path) -> Result<Certificates, Box<dyn Error>> {
        let ca = Authority::new("kvorum dev", VALIDITY)?;
        let issue = |name: &str, purpose| -> Result<KeyPair, Box<dyn Error>> {
            let hosts = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
            let now = SystemTime::now();
            let issued = ca.issue(name, hosts, purpose, (now, now + VALIDITY))?;
            let file = |ending: &str| dir.join(format!("{name}{ending}.pem"));
            let pair = KeyPair::new(file(""), file("-key"));
            write_private(&pair.key, &issued.key)?;
            std::fs::write(&pair.certificate, issued.certificate)?;
            Ok(pair)
        };
        let (member, client) = (issue("member", Purpose::Both)?, issue("client", Purpose::Client)?);
        let file = dir.join("ca.pem");
        std::fs::write(&file, ca.certificate())?;
        Ok(Certificates { ca: file, member, client })
    }

    fn settings(&self) -> TlsSettings {
        TlsSettings {
            certificate: Some(self.member.clone()),
            trusted_ca: Some(self.ca.clone()),
            client_auth: true,
            ..TlsSettings::default()
        }
    }

    /// The flags of `kvorumctl` and `etcdctl` that use the client's certificate.
    fn flags(&self) -> String {
        let (ca, KeyPair { certificate, key }) = (&self.ca, &self.client);
        format!(
            " --cacert {} --cert {} --key {}",
            ca.display(),
            certificate.display(),
            key.display()
        )
    }
}

async fn start(
    dir: &TempDir,
    member_count: usize,
    certificates: Option<&Certificates>,
) -> Result<Cluster, Box<dyn Error>> {
    let listeners = (0..member_count).map(listen).collect::<io::Result<Vec<_>>>();
    let mut listeners = listeners
        .map_err(|error| format!("cannot listen on http://127.0.0.1:0: {error}"))?
        .into_iter();
    let (tls, data_dir) = (certificates.map(Certificates::settings), dir.path().to_owned());
    let cluster = Cluster::builder().members(member_count).data_dir(dir.path()).configure(
        move |number, builder| {
            let gateway =
                GatewayOptions { console: ConsoleAccess::Read, ..GatewayOptions::default() };
            let builder = builder.name(name(number)).data_dir(data_dir.join(name(number)));
            let builder = builder.gateway(gateway);
            let builder = match &tls {
                Some(tls) => builder.client_tls(tls.clone()).peer_tls(tls.clone()),
                None => builder,
            };
            match listeners.next() {
                Some((client, peer)) => {
                    builder.client_listeners(vec![client]).peer_listeners(vec![peer])
                }
                None => builder,
            }
        },
    );
    Ok(cluster.start().await?)
}

fn name(number: usize) -> String {
    format!("dev-{}", number + 1)
}

fn listen(number: usize) -> io::Result<(TcpListener, TcpListener)> {
    let any = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let client = match CLIENT_PORTS.get(number) {
        Some(port) => TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).or_else(|_| any())?,
        None => any()?,
    };
    Ok((client, any()?))
}

fn greeting(cluster: &Cluster, dir: &TempDir, certificates: Option<&Certificates>) -> String {
    let endpoints = cluster.endpoints();
    let member_count = cluster.members().len();
    let members = if member_count == 1 { "member" } else { "members" };
    let mut text = format!(
        "kvorum dev: {member_count} {members}, data in {} until the end\n\n",
        dir.path().display()
    );
    for endpoint in &endpoints {
        text.push_str(&format!("  {endpoint}\n"));
    }
    if let Some(first) = endpoints.first().filter(|_| certificates.is_none()) {
        text.push_str(&format!("\nConsole: {first}/console/\n"));
    }
    let endpoints = endpoints.join(",");
    let flags = certificates.map(Certificates::flags).unwrap_or_default();
    text.push_str(&format!(
        "\nTry, in another terminal:\n\n  kvorumctl --endpoints {endpoints}{flags} put greeting hello\n  \
         kvorumctl --endpoints {endpoints}{flags} get greeting\n\nCtrl-C ends it.\n"
    ));
    text
}
