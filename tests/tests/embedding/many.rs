//! Fifty test functions in one process, each with a cluster of three members, all at the same time.

use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kvorum_server::Builder;
use kvorum_tests::{Cluster, eventually};

use crate::leftovers;

/// Number of test functions below.
const TESTS: usize = 50;

/// Number of them that have ended in this process.
static ENDED: AtomicUsize = AtomicUsize::new(0);

/// Timings for 150 members on two cores, whose heartbeats would fill them otherwise.
fn calm(member: Builder) -> Builder {
    member.heartbeat_interval(Duration::from_millis(500)).election_timeout(Duration::from_secs(5))
}

/// A test as anybody would write it. The last one to end looks for what all of them have left.
fn test(name: &'static str) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let dir = runtime.block_on(async {
        let cluster = Cluster::of(3).in_memory().configure(calm).dump_on_failure();
        let cluster = cluster.start().await;
        let client = cluster.client();
        // Under this load the leader may still change.
        eventually("a write", async || client.put("name", name).await).await;
        for member in 0..3 {
            let client = cluster.client_of(member);
            let found = eventually("a read", async || client.get("name").await).await;
            assert_eq!(found.unwrap().value, name, "another cluster has answered");
        }
        cluster.data_dir(0).parent().unwrap().to_owned()
    });
    drop(runtime);
    assert!(!dir.exists(), "{} is left", dir.display());
    if ENDED.fetch_add(1, Ordering::SeqCst) + 1 == TESTS {
        leftovers::assert_none();
    }
}

macro_rules! tests {
    ($($name:ident)*) => {
        $(
            #[test]
            #[ignore = "run by `fifty_clusters_live_side_by_side_and_leave_nothing`"]
            fn $name() {
                test(stringify!($name));
            }
        )*
    };
}

tests! {
    t00 t01 t02 t03 t04 t05 t06 t07 t08 t09
    t10 t11 t12 t13 t14 t15 t16 t17 t18 t19
    t20 t21 t22 t23 t24 t25 t26 t27 t28 t29
    t30 t31 t32 t33 t34 t35 t36 t37 t38 t39
    t40 t41 t42 t43 t44 t45 t46 t47 t48 t49
}

#[test]
fn fifty_clusters_live_side_by_side_and_leave_nothing() {
    let threads = TESTS.to_string();
    let run = Command::new(std::env::current_exe().unwrap())
        .args(["many::t", "--ignored", "--test-threads", &threads])
        .output()
        .unwrap();
    let shown = String::from_utf8_lossy(&run.stdout);
    assert!(run.status.success(), "{shown}");
    assert!(shown.contains("50 passed"), "{shown}");
}
