//! `--root-password-file`: a cluster that is never open.

use kvorum_testkit::{Cluster, eventually};
use tonic::Code;

use crate::cluster::autopilot::wait_for_readyz;
use crate::operators::{control, run};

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

#[test]
fn a_missing_file_is_named_before_anything_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let [file, data] = ["missing", "data"].map(|name| dir.path().join(name).display().to_string());
    let (code, _, error) =
        run("kvorum", &["--root-password-file", &file, "--data-dir", &data], &[]);
    assert!(code != 0 && error.contains(&file), "{error}");
    assert!(!dir.path().join("data").exists());
}
