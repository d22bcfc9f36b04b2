//! `kvorumctl top`, as programs and pipes get it.

use std::time::Duration;

use kvorum_tests::Cluster;

use super::run;

/// A key with a terminal escape, a NUL and half a UTF-8 character.
const HOSTILE: &[u8] = b"a/\x1b[2J\x00\xe2\x82/key";

#[tokio::test(flavor = "multi_thread")]
async fn one_frame_shows_members_rates_and_keys_as_text() {
    let cluster = Cluster::of(3).start().await;
    let client = cluster.client();
    let writing = tokio::spawn(async move {
        loop {
            client.put(HOSTILE, "value").await.unwrap();
            client.put("plain/key", "value").await.unwrap();
            client.put("plain/key", "value").await.unwrap();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    let endpoint = &cluster.client_urls()[1];
    let arguments = ["top", "--once", "--interval", "1500ms", "--endpoints", endpoint];
    let (code, frame, errors) = run("kvorumctl", &arguments, &[]);
    writing.abort();
    assert_eq!((code, errors.as_str()), (0, ""), "{frame}");
    assert!(frame.chars().all(|c| c == '\n' || !c.is_control()), "{frame:?}");
    assert!(frame.starts_with("3 members, leader m"), "{frame}");

    let row = |name: &str| -> Vec<&str> {
        let row = frame.lines().find(|line| line.starts_with(name));
        row.unwrap_or_else(|| panic!("{name} is not there: {frame}")).split_whitespace().collect()
    };
    let titles = row("MEMBER");
    for title in ["CALLS/S", "PUTS/S", "P99", "MEMORY", "BEHIND"] {
        assert!(titles.contains(&title), "{title}: {frame}");
    }
    let roles = ["m0", "m1", "m2"].map(|name| row(name)[1].to_owned());
    assert_eq!(roles.iter().filter(|role| *role == "leader").count(), 1, "{frame}");
    assert_eq!(row("m2")[2..4], ["kvorum", env!("CARGO_PKG_VERSION")], "{frame}");
    let puts = |name: &str| row(name)[1].parse::<f64>().unwrap();
    let (plain, hostile) = (puts(r#""plain/""#), puts(r#""a/\x1b[2J\x00\xe2\x82/""#));
    assert!(hostile > 0.0 && plain > hostile, "{frame}");
    assert!(puts("Put") > 0.0, "{frame}");
    assert!(puts("127.0.0.1") > 0.0, "the busiest client: {frame}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_member_is_named_and_the_others_are_shown() {
    let mut cluster = Cluster::of(3).start().await;
    let endpoints = cluster.client_urls();
    cluster.kill(1);
    let arguments = ["top", "--once", "--interval=200ms", "--endpoints", &endpoints.join(",")];
    let (code, frame, _) = run("kvorumctl", &arguments, &[]);
    assert_eq!(code, 0, "{frame}");
    let lost = frame.lines().filter(|line| line.starts_with(&endpoints[1])).collect::<Vec<_>>();
    assert_eq!(lost.len(), 2, "a row and a reason: {frame}");
    assert!(lost[0].contains("no answer"), "{frame}");
    assert!(["m0 ", "m2 "].iter().all(|name| frame.contains(&format!("\n{name}"))), "{frame}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_frame_fails_if_no_member_answers() {
    let dir = tempfile::tempdir().unwrap();
    let endpoint = format!("--endpoints=unix://{}/none", dir.path().display());
    let (code, frame, _) = run("kvorumctl", &["top", "--once", "--interval=200ms", &endpoint], &[]);
    assert!(code == 1 && frame.starts_with("no member answers"), "{code}: {frame}");
}
