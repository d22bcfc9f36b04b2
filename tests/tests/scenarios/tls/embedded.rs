//! The TLS settings of a member that a program embeds.

use std::net::TcpListener;

use kvorum_client::TlsConfig;
use kvorum_server::Server;
use kvorum_server::config::{Security, ServerUrl, TlsSettings};
use kvorum_tests::Port;
use kvorum_tls::Purpose;

use crate::tls::files::Files;
use crate::tls::member::client;

#[tokio::test(flavor = "multi_thread")]
async fn a_demand_for_certificates_that_cannot_be_enforced_stops_the_start() {
    let files = Files::new();
    let certificate = Some(files.valid("server", Purpose::Both));
    let trusted_ca = Some(files.path("ca.pem"));
    let demand =
        TlsSettings { certificate, trusted_ca, client_auth: true, ..TlsSettings::default() };
    let member = || Server::builder().in_memory();
    let socket = || vec![TcpListener::bind("127.0.0.1:0").unwrap()];
    let without_ca = TlsSettings { trusted_ca: None, ..demand.clone() };
    let without_certificate = TlsSettings { certificate: None, ..demand.clone() };
    for (builder, expected) in [
        (member().client_tls(demand.clone()), "has no https URL"),
        (member().client_listeners(socket()).client_tls(without_ca), "without a CA"),
        (member().peer_listeners(socket()).peer_tls(without_certificate), "would not use TLS"),
    ] {
        let refusal = builder.start().await.map(drop).expect_err(expected).to_string();
        assert!(refusal.contains(expected), "{refusal}");
    }
    let enforced = member().client_listeners(socket()).client_tls(demand);
    enforced.start().await.unwrap().stop().await.unwrap();
}

/// Regression: without further TLS settings, the `https` URL was served in the clear.
#[tokio::test(flavor = "multi_thread")]
async fn an_automatic_certificate_alone_secures_an_https_url() {
    let files = Files::new();
    let port = Port::reserve();
    let url = ServerUrl::https("127.0.0.1", port.number());
    let mut security = Security::default();
    security.clients.auto = true;
    let builder = Server::builder().data_dir(files.path("data")).security(security);
    let server = builder.listen_client_urls(vec![url.clone()]).start().await.unwrap();
    server.ready().await.unwrap();
    let ca_file = Some(files.path("data/fixtures/client/cert.pem"));
    let tls = TlsConfig { ca_file, ..TlsConfig::default() };
    client(vec![url.to_string()], Some(tls)).put("key", "value").await.unwrap();
    server.stop().await.unwrap();
}
