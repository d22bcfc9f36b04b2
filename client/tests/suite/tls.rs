//! TLS servers that refuse their clients, and the reasons that a user gets to see.

use std::time::Duration;

use kvorum_client::{Client, Config, TlsConfig};
use kvorum_tls::Version;
use tokio::time::{Instant, sleep};

use crate::fake::tls::{data, serve, settings};

/// The longest wait for a reason, on a machine that is busy with other tests.
const PATIENCE: Duration = Duration::from_secs(30);

/// Waits until a client without a certificate gives this as the reason why it cannot connect.
async fn assert_reason(endpoint: String, expected: &str) {
    let tls =
        TlsConfig { ca_file: Some(data("server-ca-true.pem").into()), ..TlsConfig::default() };
    let mut config = Config::new([endpoint]);
    (config.dial_timeout, config.request_timeout) = (Duration::from_secs(1), PATIENCE);
    let client = Client::with_tls(config, tls).unwrap();
    let asking = client.clone();
    let call = tokio::spawn(async move { asking.put("key", "value").await });
    let end = Instant::now() + PATIENCE;
    loop {
        let reasons = client.unreachable_endpoints();
        if reasons.iter().any(|(_, reason)| reason == expected) {
            break;
        }
        assert!(!call.is_finished(), "a write that was never sent goes on waiting");
        assert!(Instant::now() < end, "{expected:?} is not in {reasons:?}");
        sleep(Duration::from_millis(10)).await;
    }
    call.abort();
}

#[tokio::test]
async fn a_server_that_requires_a_certificate_says_so() {
    let required =
        "it requires a certificate, and this side presented none (tls: certificate required)";
    let new = serve(settings(Version::Tls13, true), false).await;
    assert_reason(new, &format!("the server refused the connection: {required}")).await;
    // With TLS 1.2 the refusal is part of the handshake.
    let old = serve(settings(Version::Tls12, true), false).await;
    assert_reason(old, &format!("TLS handshake with 127.0.0.1 failed: {required}")).await;
}

#[tokio::test]
async fn a_server_without_an_answer_is_no_connection() {
    let closing = serve(settings(Version::Tls13, false), false).await;
    assert_reason(closing, "the server has closed the connection without an answer").await;
    let unresponsive = serve(settings(Version::Tls13, false), true).await;
    assert_reason(unresponsive, "the server has sent nothing within 1s").await;
}
