//! The advice of kvorumctl when a TLS server refuses it.

use kvorum_tls::Version;

use crate::fake::tls::{data, serve, settings};
use crate::program::ends;

/// Runs kvorumctl without a certificate, and checks how the first line of its errors ends.
async fn assert_warning(endpoint: &str, command: &'static [&'static str], expected: &str) {
    let endpoint = format!("--endpoints={endpoint}");
    let ended = tokio::task::spawn_blocking(move || {
        let ca = data("server-ca-true.pem");
        let flags = [endpoint.as_str(), "--command-timeout=3s", "--cacert", &ca];
        ends(&[&flags[..], command].concat())
    });
    let printed = ended.await.unwrap().2;
    assert!(printed.lines().next().unwrap().ends_with(expected), "{command:?}: {printed}");
}

#[tokio::test]
async fn kvorumctl_names_the_flags_that_are_missing() {
    const COMMANDS: [&[&str]; 3] =
        [&["get", "a"], &["endpoint", "status"], &["endpoint", "health"]];
    let endpoint = serve(settings(Version::Tls13, true), false).await;
    for command in COMMANDS {
        let expected = "(tls: certificate required); set --cert and --key)";
        assert_warning(&endpoint, command, expected).await;
    }
}

#[tokio::test]
async fn kvorumctl_tells_wrong_urls_from_a_server_that_is_down() {
    // A peer port shakes hands, and then understands nothing.
    let peer = serve(settings(Version::Tls13, false), false).await;
    assert_warning(&peer, &["get", "a"], "; a peer URL does not answer clients)").await;
    let plain = peer.replace("https://", "http://");
    assert_warning(&plain, &["get", "a"], "use https in its URL)").await;
}
