//! TLS servers that never answer a request.

use std::path::Path;

use kvorum_tls::{KeyPair, Protocol, Settings, Tls, Version};
use tokio::net::TcpListener;

/// The path of a certificate or a key.
pub fn data(name: &str) -> String {
    let mut folders = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    let root = folders.find(|folder| folder.join("crates").is_dir()).unwrap();
    format!("{}/crates/tls/tests/data/{name}", root.display())
}

/// Settings of a server that requires a certificate of its clients, or none.
pub fn settings(max: Version, requires_certificate: bool) -> Settings {
    let certificate = KeyPair::new(data("server-ca-true.pem"), data("server-ca-true-key.pem"));
    Settings {
        certificate: Some(certificate),
        trusted_ca: requires_certificate.then(|| data("ca.pem").into()),
        protocol: Protocol::new(Version::Tls12, max, Vec::new()).unwrap(),
        ..Settings::default()
    }
}

/// Starts a server that shakes hands and never speaks HTTP. It closes a connection after that, or says nothing.
pub async fn serve(settings: Settings, is_unresponsive: bool) -> String {
    let tls = Tls::load(settings).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("https://{}", listener.local_addr().unwrap());
    drop(tokio::spawn(async move {
        let mut open = Vec::new();
        while let Ok((socket, _)) = listener.accept().await {
            if let Ok(stream) = tls.accept(socket).await
                && is_unresponsive
            {
                open.push(stream);
            }
        }
    }));
    endpoint
}
