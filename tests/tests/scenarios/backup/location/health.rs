//! The figure that says whether a cluster is backed up, the doctor's findings, and `kvorumctl backup`.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::Duration;

use kvorum_tests::{Cluster, eventually};

use super::{DAY, Folder, PUBLIC_KEY, SECRET_KEY, metric, wait_for_metric};
use crate::operators::control;

/// Waits until the doctor prints a text.
async fn wait_for_doctor(cluster: &Cluster, text: &str) {
    eventually(text, async || {
        let said = control(cluster, 0, "doctor").1;
        if said.contains(text) { Ok(()) } else { Err(said) }
    })
    .await;
}

/// A member as a process, with these flags for the backups.
fn launch(cluster: &mut Cluster, member: usize, folder: Option<&Folder>, flags: &[&str]) {
    let url = folder.map(|folder| format!("--backup-url={}", folder.url()));
    let own = url.as_deref().into_iter().flat_map(|url| [url, "--backup-interval=50ms"]);
    cluster.launch_with(member, &own.chain(flags.iter().copied()).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn any_member_makes_a_verified_backup_on_request_and_shows_the_state() {
    let folder = Folder::new();
    let cluster = folder.cluster(3, |_| {}).start().await;
    let revision = folder.save(&cluster).await;
    for member in 0..3 {
        let before = folder.objects("full").len();
        let (code, said, error) = control(&cluster, member, "backup now");
        assert!(code == 0 && said.contains(&format!("revision {revision} saved and")), "{error}");
        assert!(folder.objects("full").len() > before);
    }
    let expected = [format!("restorable  revision {revision}"), format!(" to {revision}, ")];
    for member in 0..3 {
        eventually("the status", async || {
            let (code, said, _) = control(&cluster, member, "backup status");
            if code == 0 && expected.iter().all(|it| said.contains(it)) {
                Ok(())
            } else {
                Err(said)
            }
        })
        .await;
    }
    let _blocked = folder.block();
    let (code, _, error) = control(&cluster, 0, "backup now");
    assert!(code == 1 && error.contains("no backup was made: there is no such folder"), "{error}");
    assert!(
        control(&cluster, 0, "backup status").1.contains("last error  there is no such folder")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_age_of_an_idle_cluster_without_its_location_grows_on_every_member_and_leader() {
    let folder = Folder::new();
    let mut cluster = folder.cluster(3, |_| {}).start().await;
    let revision = folder.save(&cluster).await as f64;
    for member in 0..3 {
        eventually("the revision on each member", async || {
            let known = metric(&cluster, member, "restorable_revision").await;
            if known == Some(revision) { Ok(()) } else { Err(known) }
        })
        .await;
    }
    let blocked = folder.block();
    wait_for_metric(&cluster, "failures_total", 1.0).await;
    cluster.advance(Duration::from_secs(600)).await;
    let old = cluster.wait_leader().await;
    cluster.kill(old);
    wait_for_metric(&cluster, "failures_total", 1.0).await;
    cluster.restart(old).await;
    for member in 0..3 {
        eventually("the age on each member", async || {
            metric(&cluster, member, "age_seconds").await.filter(|age| *age >= 600.0).ok_or("young")
        })
        .await;
    }
    wait_for_doctor(&cluster, &format!("revision {revision} saved 10 minutes ago")).await;
    assert_eq!(control(&cluster, 0, "backup status").0, 1);
    drop(blocked);
    wait_for_doctor(&cluster, &format!("backups: revision {revision} saved 0 seconds ago")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_the_flag_is_a_finding_and_refuses_a_backup() {
    let folder = Folder::new();
    let mut cluster = Cluster::of(3).as_processes().prepare();
    launch(&mut cluster, 0, None, &["--leader-priority=5"]);
    for member in 1..3 {
        launch(&mut cluster, member, Some(&folder), &[]);
    }
    wait_for_doctor(&cluster, "no-backup on m0: leads, and has no --backup-url").await;
    eventually("the refusal", async || {
        let said = control(&cluster, 1, "backup now").2;
        if said.contains("the leader, m0, has no --backup-url") { Ok(()) } else { Err(said) }
    })
    .await;
    assert!(control(&cluster, 0, "backup status").2.contains("has no backup location"));
}

#[tokio::test(flavor = "multi_thread")]
async fn folders_that_are_not_shared_are_a_finding_and_restore_no_old_state() {
    let folders = [(); 3].map(|()| Folder::new());
    let mut cluster = Cluster::of(3).as_processes().prepare();
    for (member, folder) in folders.iter().enumerate() {
        launch(&mut cluster, member, Some(folder), &[]);
    }
    let put = eventually("a put", async || cluster.client().put("key", "value").await).await;
    wait_for_doctor(&cluster, "does not see the leader's backups in file://").await;
    let newest = format!("revision {}\n", put.header.unwrap().revision);
    for folder in &folders {
        eventually("the newest state or a refusal", async || match folder.tool("dump", &[]) {
            Ok(keys) if keys.starts_with(&newest) => Ok(()),
            Err(error) if error.contains("is missing") => Ok(()),
            other => Err(other),
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_byte_is_found_within_a_week_and_a_full_backup_follows() {
    let folder = Folder::new();
    let cluster = folder.cluster(1, |options| options.retention = 30 * DAY).start().await;
    folder.save(&cluster).await;
    eventually("a scrub", async || folder.objects("scrubbed").pop().ok_or("none")).await;
    let full = folder.objects("full").remove(0);
    let mut bytes = fs::read(&full).unwrap();
    bytes[100] ^= 1;
    fs::write(&full, bytes).unwrap();
    cluster.advance(7 * DAY).await;
    wait_for_doctor(&cluster, "backup-damaged: the location has 1 corrupt object").await;
    eventually("another path", async || folder.tool("dump", &[])).await;
    assert!(folder.tool("drill", &[]).unwrap_err().contains("is corrupt"));
    fs::remove_file(full).unwrap();
    folder.tool("drill", &[]).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_would_be_stuck_or_lacks_its_key_is_a_finding() {
    let folder = Folder::new();
    let identity = folder.0.path().join("identity");
    let other_key = "AGE-SECRET-KEY-1EZLJM5MJA7AHW94TP2842PNR22ZVF5RFKF2NYWCZA6ENF5SQWDTQGXXAG4";
    fs::write(&identity, other_key).unwrap();
    let mut cluster = Cluster::of(1).as_processes().autopilot().prepare();
    let flags = [
        format!("--restore-from={}", folder.url()),
        format!("--backup-recipients={PUBLIC_KEY}"),
        format!("--backup-identity={}", identity.display()),
        "--allow-empty-start".to_owned(),
    ];
    launch(&mut cluster, 0, Some(&folder), &flags.each_ref().map(String::as_str));
    wait_for_doctor(&cluster, "restore-no-identity").await;
    fs::write(&identity, SECRET_KEY).unwrap();
    let unrelated = folder.cluster(1, |_| {}).start().await;
    folder.save(&unrelated).await;
    wait_for_doctor(&cluster, "bring this cluster back: the location is ambiguous").await;
    assert!(!control(&cluster, 0, "doctor").1.contains("restore-no-identity"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_from_a_location_that_the_cluster_has_left_is_a_finding() {
    let [old, new] = [(); 2].map(|()| Folder::new());
    old.save(&old.cluster(1, |_| {}).start().await).await;
    let mut cluster = Cluster::of(1).as_processes().autopilot().prepare();
    launch(&mut cluster, 0, Some(&new), &["--restore-from", &old.url()]);
    wait_for_doctor(&cluster, &format!("set --restore-from {}", new.url())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_would_upload_in_clear_is_a_finding() {
    let folder = Folder::new();
    let mut cluster = Cluster::of(2).as_processes().prepare();
    launch(&mut cluster, 0, Some(&folder), &["--backup-recipients", PUBLIC_KEY]);
    launch(&mut cluster, 1, Some(&folder), &[]);
    wait_for_doctor(&cluster, "backup-recipients on m1: has no --backup-recipients").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_alone_cannot_reach_the_location_hands_over_until_it_can() {
    let folder = Folder::new();
    let mount = folder.0.path().join("mount");
    symlink(folder.path(), &mount).unwrap();
    let mut cluster = folder.processes(3).prepare();
    let url = format!("--backup-url=file://{}", mount.display());
    cluster.launch_with(0, &[&url, "--leader-priority=5"]);
    (1..3).for_each(|member| cluster.launch_with(member, &[]));
    let wait_for_lead = async || {
        eventually("m0 to lead", async || match cluster.leader().await {
            0 => Ok(()),
            other => Err(other),
        })
        .await;
    };
    wait_for_lead().await;
    eventually("a backup", async || cluster.client_of(0).save_backup().await).await;

    fs::remove_file(&mount).unwrap();
    folder.save(&cluster).await;
    assert_ne!(cluster.leader().await, 0);
    symlink(folder.path(), &mount).unwrap();
    wait_for_lead().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_the_doctor_prints_the_revisions_of_the_location_and_of_the_member() {
    let folder = Folder::new();
    let mut cluster = folder.processes(3).start().await;
    let own = folder.save(&cluster).await;
    eventually("a read", async || cluster.endpoint(0).get("last").await).await;
    cluster.stop(0).await;
    let saved = folder.save(&cluster).await;
    (1..3).for_each(|member| cluster.kill(member));
    cluster.launch(0).await;
    let text = format!("the location has revision {saved}; m0 has revision {own}");
    wait_for_doctor(&cluster, &text).await;
}
