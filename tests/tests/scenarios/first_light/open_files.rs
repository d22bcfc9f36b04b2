//! A low limit on open files.

use kvorum_random::Random;
use kvorum_tests::{Endpoint, Port, Process, eventually};
use tokio::net::TcpStream;

const OPEN_FILES_MAX: usize = 128;

/// Regression test: with all descriptors taken by segments and by connections to either port, the next segment ended the member.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs prlimit")]
async fn connections_give_way_to_segments() {
    let folder = tempfile::tempdir().unwrap();
    let [client, peer] = [Port::reserve(), Port::reserve()];
    let flags = [
        "--profile=small".to_owned(),
        format!("--data-dir={}", folder.path().join("data").display()),
        format!("--listen-client-urls={}", client.url()),
        format!("--advertise-client-urls={}", client.url()),
        format!("--listen-peer-urls={}", peer.url()),
    ];
    let limited = ["prlimit".to_owned(), format!("--nofile={OPEN_FILES_MAX}")];
    let mut member = Process::start_under(&limited, flags, &folder.path().join("log"));
    let endpoint = Endpoint::new(&client.url());
    eventually("a put", async || endpoint.put("first", "").await).await;

    let mut random = Random::new(1);
    let value: Vec<u8> = (0..1 << 20).map(|_| random.in_range(0..256_u64) as u8).collect();
    // Each 8 MiB are a segment of the store.
    for number in 0..256 {
        let mut idle = Vec::new();
        for _ in 0..OPEN_FILES_MAX * usize::from(number % 4 == 0) {
            for port in [&client, &peer] {
                idle.push(TcpStream::connect(("127.0.0.1", port.number())).await.unwrap());
            }
        }
        let put = endpoint.put(format!("key{number}"), &value).await;
        assert!(put.is_ok(), "{put:?}\n{}", member.last_log_lines());
    }
    assert!(member.is_running());
    let log = member.log();
    assert!(log.contains(r#""limit":"connections""#) && !log.contains("ERROR"), "{log}");
}
