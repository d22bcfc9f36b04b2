//! Refused connections on the client port and on the peer port, and their log lines.

use std::io;
use std::time::Duration;

use kvorum_tests::{Port, Process};
use kvorum_tls::{KeyPair, Purpose, Refusal, Tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::tls::files::Files;
use crate::tls::member::{Place, client, client_flags, logged, peer_flags};

const CLIENT_PORT: &str = "client connection refused";
const PEER_PORT: &str = "peer connection refused";

/// Connects with TLS, and waits until the server closes the connection.
async fn shake_hands(port: u16, tls: &Tls) -> io::Result<()> {
    let mut stream =
        tls.connect("127.0.0.1", TcpStream::connect(("127.0.0.1", port)).await?).await?;
    // With TLS 1.3 the client is done before the server has seen the certificate.
    stream.read_to_end(&mut Vec::new()).await.map(drop)
}

/// Sends a write together with the end of the handshake: with TLS 1.3 the server has not seen the client's certificate
/// then. Returns the beginning of the answer.
async fn put_early(port: u16, tls: &Tls) -> io::Result<String> {
    const BODY: &str = r#"{"key": "ZWFybHk=", "value": "MQ=="}"#;
    let stream = TcpStream::connect(("127.0.0.1", port)).await?;
    let mut stream = tls.connect("127.0.0.1", stream).await?;
    let length = BODY.len();
    let request =
        format!("POST /v3/kv/put HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n{BODY}");
    stream.write_all(request.as_bytes()).await?;
    let mut status = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut status).await?;
    Ok(String::from_utf8_lossy(&status).into_owned())
}

/// Tries every certificate that must be refused, and waits for the line that says why.
async fn refuse_all(process: &Process, files: &Files, port: u16, what: &str) {
    let usage = if what == PEER_PORT { Purpose::Both } else { Purpose::Client };
    let stranger = Files::new();
    let cases: [(Option<KeyPair>, &str); 5] = [
        (None, "it presented no certificate"),
        (Some(stranger.valid("stranger", usage)), "not signed by a trusted CA"),
        (Some(files.issue("old", "127.0.0.1", usage, -3, -2)), "has expired"),
        (Some(files.issue("young", "127.0.0.1", usage, 2, 3)), "is not valid yet"),
        (Some(files.valid("misused", Purpose::Server)), "is for another usage"),
    ];
    for (certificate, reason) in cases {
        shake_hands(port, &files.raw_client(certificate)).await.unwrap_err();
        logged(process, &[what, reason, "127.0.0.1"]).await;
    }
}

#[tokio::test]
async fn the_client_port_refuses_with_the_reason_and_serves_the_others() {
    let files = Files::new();
    files.valid("server", Purpose::Server);
    let place = Place::new("one");
    let allowed = " --client-cert-allowed-hostname 127.0.0.1";
    let one = format!("--initial-cluster one={}", place.peer_url("http"));
    let flags = [client_flags(&files), one, allowed.to_owned()].concat();
    let process = place.start(&files, ["https", "http"], &flags);

    let own = files.valid("client", Purpose::Client);
    let endpoint = vec![place.client_url("https")];
    let good = client(endpoint.clone(), Some(files.client(Some(&own))));
    good.put("key", "value").await.unwrap();

    let port = place.client.number();
    refuse_all(&process, &files, port, CLIENT_PORT).await;
    let elsewhere = files.issue("elsewhere", "192.0.2.1", Purpose::Client, -1, 1);
    let _ = shake_hands(port, &files.raw_client(Some(elsewhere))).await;
    logged(&process, &[CLIENT_PORT, "has the wrong name"]).await;

    let mut plain = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    plain.write_all(b"GET /health HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    logged(&process, &[CLIENT_PORT, "it does not speak TLS, use https in its URL"]).await;
    let mut answer = String::new();
    plain.read_to_string(&mut answer).await.unwrap();
    assert!(answer.ends_with("Client sent an HTTP request to an HTTPS server.\n"), "{answer}");
    assert_eq!(good.get("key").await.unwrap().unwrap().value, "value");
}

#[tokio::test]
async fn no_request_is_read_before_the_handshake_is_done() {
    let files = Files::new();
    files.valid("server", Purpose::Server);
    let place = Place::new("one");
    let one = format!("--initial-cluster one={}", place.peer_url("http"));
    let _process = place.start(&files, ["https", "http"], &[client_flags(&files), one].concat());
    let own = files.valid("client", Purpose::Client);
    let good = client(vec![place.client_url("https")], Some(files.client(Some(&own))));
    good.put("key", "value").await.unwrap();

    let port = place.client.number();
    put_early(port, &files.raw_client(None)).await.unwrap_err();
    assert_eq!(good.get("early").await.unwrap(), None);
    let answer = put_early(port, &files.raw_client(Some(own))).await.unwrap();
    assert_eq!(answer, "HTTP/1.1 200");
    assert_eq!(good.get("early").await.unwrap().unwrap().value, "1");
}

/// Regression test for GHSA-3wh4-j44w-pg92: the port for gRPC let revoked certificates in.
#[tokio::test]
async fn ghsa_3wh4_j44w_pg92_a_revoked_certificate_is_refused_at_every_port() {
    let files = Files::new();
    let data = concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/tls/tests/data");
    files.valid("server", Purpose::Both);
    let (place, metrics) = (Place::new("one"), Port::reserve());
    let flags = format!(
        "--initial-cluster one={} --listen-metrics-urls https://127.0.0.1:{} \
         --cert-file {dir}/server.pem --key-file {dir}/server.key \
         --trusted-ca-file {data}/ca.pem --client-crl-file {data}/revoked.pem \
         --peer-cert-file {dir}/server.pem --peer-key-file {dir}/server.key \
         --peer-trusted-ca-file {data}/ca.pem --peer-crl-file {data}/revoked.pem",
        place.peer_url("https"),
        metrics.number(),
        dir = files.path("").display(),
    );
    let process = place.start(&files, ["https", "https"], &flags);
    let revoked =
        KeyPair::new(format!("{data}/client-v1.pem"), format!("{data}/client-v1-key.pem"));
    let endpoint = vec![place.client_url("https")];
    let asking = client(endpoint, Some(files.client(Some(&revoked))));
    asking.with_timeout(Duration::from_secs(3)).get("key").await.unwrap_err();
    let unreachable = asking.unreachable_endpoints();
    assert!(unreachable[0].1.ends_with("(tls: revoked certificate)"), "{unreachable:?}");
    logged(&process, &[CLIENT_PORT, "its certificate was revoked"]).await;
    let raw = files.raw_client(Some(revoked));
    for port in [place.client.number(), place.peer.number(), metrics.number()] {
        let refused = shake_hands(port, &raw).await.unwrap_err();
        let expected = Refusal::ByTheOther("revoked certificate".to_owned());
        assert_eq!(Refusal::of(&refused), expected, "{port}");
    }
    logged(&process, &[PEER_PORT, "its certificate was revoked"]).await;
}

#[tokio::test]
async fn the_peer_port_refuses_with_the_reason() {
    let files = Files::new();
    files.valid("member", Purpose::Both);
    let place = Place::new("one");
    let one = format!("--initial-cluster one={}", place.peer_url("https"));
    let flags = [peer_flags(&files), one, " --peer-cert-allowed-cn member,m2".to_owned()].concat();
    let process = place.start(&files, ["http", "https"], &flags);
    client(vec![place.client_url("http")], None).put("key", "value").await.unwrap();

    let port = place.peer.number();
    refuse_all(&process, &files, port, PEER_PORT).await;
    let stranger = files.valid("another", Purpose::Both);
    let _ = shake_hands(port, &files.raw_client(Some(stranger))).await;
    logged(&process, &[PEER_PORT, "has the wrong name", "none of the allowed names"]).await;
}

#[tokio::test]
async fn a_peer_with_the_certificate_of_another_address_is_refused() {
    let files = Files::new();
    files.valid("member", Purpose::Both);
    let elsewhere = files.issue("elsewhere", "192.0.2.1", Purpose::Both, -1, 1);
    for (skip, reason) in [("", "not for 127.0.0.1"), (" --peer-skip-client-san-verification", "")]
    {
        let place = Place::new(if skip.is_empty() { "strict" } else { "lenient" });
        let one = format!("--initial-cluster {}={}", place.name, place.peer_url("https"));
        let flags = [&peer_flags(&files), one.as_str(), skip].concat();
        let process = place.start(&files, ["http", "https"], &flags);
        client(vec![place.client_url("http")], None).put("key", "value").await.unwrap();
        let raw = files.raw_client(Some(elsewhere.clone()));
        if reason.is_empty() {
            // The connection is let in, and then refused for what it says.
            let stream = TcpStream::connect(("127.0.0.1", place.peer.number())).await.unwrap();
            let mut stream = raw.connect("127.0.0.1", stream).await.unwrap();
            stream.write_all(b"no kvorum member").await.unwrap();
            logged(&process, &[PEER_PORT, "not a kvorum member"]).await;
        } else {
            let _ = shake_hands(place.peer.number(), &raw).await;
            logged(&process, &[PEER_PORT, "has the wrong name", reason]).await;
        }
    }
}

#[tokio::test]
async fn tls_on_a_plain_port_is_named() {
    let files = Files::new();
    let place = Place::new("one");
    let flags = format!("--initial-cluster one={}", place.peer_url("http"));
    let process = place.start(&files, ["http", "http"], &flags);
    client(vec![place.client_url("http")], None).put("key", "value").await.unwrap();
    let raw = files.raw_client(None);
    for (port, what) in [(place.client.number(), CLIENT_PORT), (place.peer.number(), PEER_PORT)] {
        shake_hands(port, &raw).await.unwrap_err();
        logged(&process, &[what, "it speaks TLS, but this URL is http"]).await;
    }
}
