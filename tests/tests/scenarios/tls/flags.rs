//! The command lines of kubeadm and kubespray, and of those who want certificates made for them.

use kvorum_client::TlsConfig;
use kvorum_tests::{Port, Process, eventually};
use kvorum_tls::Purpose;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::tls::files::Files;
use crate::tls::member::{Place, client, logged};

/// Asks for a path over plain HTTP.
async fn fetch(port: &Port, path: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port.number())).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

/// The manifest that kubeadm writes, with other ports.
#[tokio::test]
async fn the_flags_of_kubeadm_start_a_member() {
    let files = Files::new();
    let (place, metrics) = (Place::new("node"), Port::reserve());
    for name in ["server", "peer"] {
        // kubeadm's certificates are valid for a year. These are on their last day.
        files.issue(name, "127.0.0.1", Purpose::Both, -365 * 24, 24);
    }
    let (client_url, peer_url) = (place.client_url("https"), place.peer_url("https"));
    let line = format!(
        "--advertise-client-urls={client_url} --cert-file={dir}/server.pem --client-cert-auth=true \
         --data-dir={dir}/etcd --initial-advertise-peer-urls={peer_url} --initial-cluster=node={peer_url} \
         --key-file={dir}/server.key --listen-client-urls={client_url} --listen-metrics-urls={metrics} \
         --listen-peer-urls={peer_url} --name=node --peer-cert-file={dir}/peer.pem --peer-client-cert-auth=true \
         --peer-key-file={dir}/peer.key --peer-trusted-ca-file={dir}/ca.pem --trusted-ca-file={dir}/ca.pem \
         --snapshot-catchup-entries=5000 --watch-progress-notify-interval=5s",
        dir = files.path("").display(),
        metrics = metrics.url(),
    );
    let process = Process::start(line.split_whitespace(), &files.path("log"));
    let own = files.valid("client", Purpose::Client);
    let asking = client(vec![client_url], Some(files.client(Some(&own))));
    asking.put("key", "value").await.unwrap();
    assert!(fetch(&metrics, "/health").await.starts_with("HTTP/1.1 200 OK"));
    let page = fetch(&metrics, "/metrics").await;
    let days = format!(
        "kvorum_tls_certificate_days_left{{file=\"{}/server.pem\"}} 0",
        files.path("").display()
    );
    assert!(page.contains(&days), "{days} is not on the page");
    logged(&process, &["expires soon or has expired", "server.pem"]).await;
}

#[tokio::test]
async fn certificates_are_made_where_that_is_wanted() {
    let files = Files::new();
    let place = Place::new("one");
    let flags =
        format!("--auto-tls --peer-auto-tls --initial-cluster one={}", place.peer_url("https"));
    let mut process = place.start(&files, ["https", "https"], &flags);
    let skipping = TlsConfig { skip_verification: true, ..TlsConfig::default() };
    let endpoint = vec![place.client_url("https")];
    client(endpoint.clone(), Some(skipping)).put("key", "value").await.unwrap();
    let made = files.path("one/fixtures/client/cert.pem");
    let checking = TlsConfig { ca_file: Some(made), ..TlsConfig::default() };
    let checking = client(endpoint, Some(checking));
    checking.put("key", "value").await.unwrap();

    // The certificate stays the same, and a client finds its way back.
    process.terminate();
    process = place.start(&files, ["https", "https"], &flags);
    eventually("a new connection", async || checking.put("key", "again").await).await;
    drop(process);
}

/// The lists of hardening guides have suites without forward secrecy among the safe ones.
#[tokio::test]
async fn weak_cipher_suites_and_a_short_secret_give_warnings() {
    let files = Files::new();
    let place = Place::new("one");
    std::fs::write(files.path("secret"), "short").unwrap();
    let flags = format!(
        "--auto-tls --initial-cluster one={} --tls-max-version TLS1.2 \
         --cipher-suites TLS_RSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 \
         --auth-token jwt,sign-method=HS256,priv-key={}",
        place.peer_url("http"),
        files.path("secret").display()
    );
    let process = place.start(&files, ["https", "http"], &flags);
    let skipping = TlsConfig { skip_verification: true, ..TlsConfig::default() };
    client(vec![place.client_url("https")], Some(skipping)).put("key", "value").await.unwrap();
    logged(&process, &["leaving them out: TLS_RSA_WITH_AES_256_GCM_SHA384"]).await;
    logged(&process, &["the secret of --auth-token is short"]).await;
}

#[tokio::test]
async fn one_port_serves_http_and_https() {
    let files = Files::new();
    let place = Place::new("one");
    let [plain, secure] = ["http", "https"].map(|scheme| place.client_url(scheme));
    let flags = format!("--auto-tls --listen-client-urls {plain},{secure}");
    let process = place.start(&files, ["https", "http"], &flags);
    logged(&process, &["ready to serve client requests", &plain, &secure]).await;
    // A client that has not sent its first byte keeps nobody out.
    let _silent = TcpStream::connect(("127.0.0.1", place.client.number())).await.unwrap();
    let skipping = TlsConfig { skip_verification: true, ..TlsConfig::default() };
    client(vec![secure], Some(skipping)).put("key", "value").await.unwrap();
    assert!(client(vec![plain], None).get("key").await.unwrap().is_some());
    assert!(fetch(&place.client, "/health").await.starts_with("HTTP/1.1 200 OK"));
}
