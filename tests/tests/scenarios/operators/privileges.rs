//! Jobs that use `kvorumctl` with a privilege instead of the role `root`.

use kvorum_machine::cluster_version::CLUSTER_VERSION_MAX;
use kvorum_tests::Cluster;

use super::control;
use crate::backup::saved::restore;

#[tokio::test(flavor = "multi_thread")]
async fn jobs_work_with_their_privilege_and_a_restore_keeps_it() {
    let cluster = Cluster::of(1).as_processes().flags(["--bcrypt-cost=4"]).start().await;
    let run = |line: &str| {
        let (code, output, errors) = control(&cluster, 0, line);
        assert_eq!(code, 0, "{line}: {output} {errors}");
        output + &errors
    };
    for name in ["monitor", "maintain", "backup"] {
        run(&format!("role add {name}"));
        run(&format!("role grant-privilege {name} {name}"));
        run(&format!("user add {name}:its"));
        run(&format!("user grant-role {name} {name}"));
    }
    run("put shop/cart 1");
    run("user add root:secret");
    run("auth enable");

    assert!(run("--user monitor:its du").contains("shop/"));
    assert!(control(&cluster, 0, "--user monitor:its doctor").1.contains("1 member"));
    for line in ["compaction 2", "defrag", "alarm disarm"] {
        run(&format!("--user maintain:its {line}"));
    }
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    let save = format!("--user backup:its snapshot save {}", file.display());
    assert!(run(&format!("{save}.etcd --format etcd")).contains("drops the privileges"));
    assert!(!run(&save).contains("Warning"));
    let mistyped = control(&cluster, 0, "--user root:secret role grant-privilege backup backups");
    assert!(mistyped.2.contains("it must be monitor, maintain or backup"), "{mistyped:?}");

    let mut restored = Cluster::of(1).prepare();
    restore(&restored, &file, &[]);
    restored.launch(0).await;
    restored.server(0).ready().await.unwrap();
    assert_eq!(restored.server(0).cluster_version(), CLUSTER_VERSION_MAX, "the cluster is new");
    let role = control(&restored, 0, "--user backup:its role get backup").1;
    assert_eq!(role, "Role backup\nKV Read:\nKV Write:\nPrivileges:\n\tbackup\n");
    let json = control(&restored, 0, "--user root:secret role get monitor -w json").1;
    assert!(json.contains(r#""privileges":["monitor"]"#), "{json}");
}
