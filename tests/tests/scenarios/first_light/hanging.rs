//! Disks that hang, and disks that fail during the last sync: the errors that the member's handle reports.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use kvorum_disk::OpKind;
use kvorum_server::StartError;
use kvorum_tests::{Cluster, Gate, eventually};

use crate::first_light::FIRST_LOG_FILE;
use crate::first_light::api::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_hangs_ends_the_member_though_its_thread_does_not_end() {
    let (begun, jumped) = (Instant::now(), Arc::new(AtomicU64::new(0)));
    let seconds = jumped.clone();
    let mut cluster = Cluster::of(1)
        .on_faulty_disks()
        .configure(move |builder| {
            let seconds = seconds.clone();
            let now = move || begun.elapsed() + Duration::from_secs(seconds.load(Ordering::SeqCst));
            builder.clock(now)
        })
        .start()
        .await;
    let endpoint = cluster.endpoint(0);
    let gate = Arc::new(Gate::default());
    let (closed, hook_gate) = (gate.close(), gate.clone());
    cluster.disk(0).set_hook(move |op| {
        if op.kind == OpKind::Write && op.path.to_string_lossy().contains("/segment-") {
            hook_gate.pass();
        }
    });
    for number in 0..100 {
        endpoint.put(format!("key{number}"), "x".repeat(20_000)).await.unwrap();
    }
    eventually("a write that hangs", async || match gate.held() {
        0 => Err(()),
        _ => Ok(()),
    })
    .await;
    jumped.fetch_add(61, Ordering::SeqCst);
    let failure = cluster.server(0).wait().await.unwrap_err().to_string();
    assert!(failure.starts_with("the worker `kv-store` has not come back for 6"), "{failure}");
    let status = endpoint.put("late", "1").await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status:?}");

    // The hanging thread may still write, so no other member may use the directory.
    cluster.kill(0);
    let second = cluster.try_launch(0).await;
    assert!(matches!(second, Err(StartError::Locked(_))), "{:?}", second.err());
    drop(closed);
    eventually("the end of the thread", async || cluster.try_launch(0).await).await;
    cluster.wait_ready(0).await;
    assert_eq!(cluster.endpoint(0).range(range("key", "kez")).await.unwrap().count, 100);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_whose_last_sync_fails_says_so() {
    let mut cluster = Cluster::of(1).on_faulty_disks().start().await;
    let endpoint = cluster.endpoint(0);
    endpoint.put("a", "1").await.unwrap();
    let disk = cluster.disk(0).clone();
    let (gate, is_held) = (Arc::new(Gate::default()), Arc::new(AtomicBool::new(false)));
    let closed = gate.close();
    let held = is_held.clone();
    disk.set_hook(move |op| {
        if op.kind == OpKind::Sync && op.path.ends_with(FIRST_LOG_FILE) {
            held.store(true, Ordering::SeqCst);
            gate.pass();
        }
    });
    let last = tokio::spawn(async move { endpoint.put("a", "2").await });
    let held = async || is_held.load(Ordering::SeqCst).then_some(()).ok_or(());
    eventually("the last sync", held).await;
    let stopping = tokio::spawn(async move { cluster.try_stop(0).await });
    last.await.unwrap().unwrap_err();
    disk.fail_next_on(FIRST_LOG_FILE, OpKind::Sync, ErrorKind::Other);
    drop(closed);
    let failure = stopping.await.unwrap().unwrap_err().to_string();
    assert!(failure.starts_with("the write-ahead log failed"), "{failure}");
}
