//! `--root-password-file`: a cluster that is never open, and a password that is changed or lost.

use kvorum_tests::{Cluster, eventually};
use tonic::Code;

use crate::cluster::autopilot::wait_for_readyz;
use crate::operators::{self, run};
use crate::tls::member::logged;

/// Runs `kvorumctl`. Signing in counts as dialling, and a member's first token is slow on a busy machine.
fn control(cluster: &Cluster, member: usize, line: &str) -> (i32, String, String) {
    operators::control(cluster, member, &format!("--dial-timeout 60s {line}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_without_a_user_passes_and_the_first_password_stays() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("password");
    std::fs::write(&file, "first\r\n").unwrap();
    let flags = [format!("--root-password-file={}", file.display()), "--bcrypt-cost=4".into()];
    let mut cluster = Cluster::of(3).as_processes().flags(flags).prepare();
    for member in 0..3 {
        cluster.launch(member).await;
    }
    eventually("the demand for a user", async || {
        let refused = cluster.endpoint(0).put("key", "value").await.unwrap_err();
        if refused.code() == Code::InvalidArgument { Ok(()) } else { Err(refused) }
    })
    .await;
    let refusal = control(&cluster, 0, "--user root:first auth disable");
    assert!(refusal.2.contains("invalid auth management"), "{refusal:?}");
    assert_eq!(control(&cluster, 0, "--user root:first user add ada:second").0, 0);
    assert_eq!(control(&cluster, 0, "--user root:first user grant-role ada root").0, 0);

    std::fs::write(&file, "third").unwrap();
    cluster.stop(1).await;
    cluster.launch(1).await;
    wait_for_readyz(&cluster, 1).await;
    let codes = ["root:first", "ada:second", "root:third"]
        .map(|user| control(&cluster, 1, &format!("--user {user} get key")).0);
    assert_eq!(codes, [0, 0, 2]);
}

/// Waits until the doctor reports a password file that differs, or does not.
async fn await_finding(cluster: &Cluster, password: &str, is_expected: bool) {
    eventually("other findings", async || {
        let (code, found, error) = control(cluster, 0, &format!("--user root:{password} doctor"));
        let is_admitted = code != 3;
        match is_admitted && found.contains("root-password-differs") == is_expected {
            true => Ok(()),
            false => Err((found, error)),
        }
    })
    .await;
}

fn auth_revision(cluster: &Cluster) -> u64 {
    let (_, status, _) = control(cluster, 0, "auth status");
    let (_, revision) = status.split_once("AuthRevision:").expect("it needs no user");
    revision.trim().parse().unwrap()
}

async fn restart_with_reset(cluster: &mut Cluster, member: usize, revision: u64) {
    cluster.stop(member).await;
    cluster.launch_with(member, &[&format!("--reset-root-password={revision}")]);
    wait_for_readyz(cluster, member).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_file_is_reported_and_a_lost_password_is_reset_once() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("password");
    std::fs::write(&file, "lost").unwrap();
    let flags = [format!("--root-password-file={}", file.display()), "--bcrypt-cost=4".into()];
    let mut cluster = Cluster::of(3).as_processes().flags(flags).prepare();
    for member in 0..3 {
        cluster.launch(member).await;
    }
    for member in 0..3 {
        wait_for_readyz(&cluster, member).await;
    }
    await_finding(&cluster, "lost", false).await;
    std::fs::write(&file, "new\n").unwrap();
    await_finding(&cluster, "lost", true).await;

    // A number that is too high has no effect in this run, also when the revision reaches it.
    let revision = auth_revision(&cluster) + 1;
    restart_with_reset(&mut cluster, 1, revision).await;
    logged(cluster.process(1), &["--reset-root-password is above"]).await;
    assert_eq!(control(&cluster, 0, "--user root:lost role add app").0, 0);
    assert_eq!(auth_revision(&cluster), revision);
    await_finding(&cluster, "lost", true).await;

    restart_with_reset(&mut cluster, 1, revision).await;
    await_finding(&cluster, "new", false).await;
    assert_eq!(control(&cluster, 0, "--user root:lost get key").0, 2);

    // The flag may stay.
    std::fs::write(&file, "later").unwrap();
    restart_with_reset(&mut cluster, 2, revision).await;
    eventually("the comparison of each member", async || {
        let (_, found, _) = control(&cluster, 0, "--user root:new doctor");
        if found.contains("--root-password-file of m0, m1, m2") { Ok(()) } else { Err(found) }
    })
    .await;
    assert_eq!(auth_revision(&cluster), revision + 1);
}

#[test]
fn a_reset_without_a_file_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data").display().to_string();
    let (code, _, error) = run("kvorum", &["--reset-root-password=3", "--data-dir", &data], &[]);
    assert!(code != 0 && error.contains("needs --root-password-file"), "{error}");
}

#[test]
fn a_missing_file_is_named_before_anything_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let [file, data] = ["missing", "data"].map(|name| dir.path().join(name).display().to_string());
    let (code, _, error) =
        run("kvorum", &["--root-password-file", &file, "--data-dir", &data], &[]);
    assert!(code != 0 && error.contains(&file), "{error}");
    assert!(!dir.path().join("data").exists());
}
