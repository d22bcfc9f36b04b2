//! A hanging disk: what the member reports, what it stops, and what goes on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use kvorum_consensus::{Clock, FatalError, ProposeError, Settings};
use kvorum_disk::{FaultyDisk, OpKind};

use crate::harness::files::is_write_to;
use crate::harness::{Alone, Cluster, Gate, PATIENCE, Plan, TestMember, eventually, put};

/// Makes writes to segments hang on request.
#[derive(Clone, Default)]
struct Hanging {
    gate: Arc<Gate>,
    must_hang: Arc<AtomicBool>,
    hangs: Arc<AtomicBool>,
}

/// Starts a member on a disk that hangs on request.
async fn start(hanging: &Hanging, time: &Jumping, mvcc: kvorum_mvcc::Options) -> Alone {
    let (disk, Hanging { gate, must_hang, hangs }) = (FaultyDisk::new(), hanging.clone());
    disk.set_hook(move |op| {
        if is_write_to(op, "segment-") && must_hang.load(Ordering::SeqCst) {
            hangs.store(true, Ordering::SeqCst);
            gate.pass();
        }
    });
    Alone::start(disk, Some(time.clock()), mvcc).await
}

/// A clock that jumps on request.
#[derive(Clone)]
struct Jumping {
    begun: Instant,
    jumped_seconds: Arc<AtomicU64>,
}

impl Jumping {
    fn new() -> Jumping {
        Jumping { begun: Instant::now(), jumped_seconds: Arc::default() }
    }

    fn clock(&self) -> Clock {
        let Jumping { begun, jumped_seconds } = self.clone();
        Clock::new(move || {
            begun.elapsed() + Duration::from_secs(jumped_seconds.load(Ordering::SeqCst))
        })
    }

    fn jump(&self, seconds: u64) {
        self.jumped_seconds.fetch_add(seconds, Ordering::SeqCst);
    }
}

async fn fatal(member: &TestMember) -> FatalError {
    tokio::time::timeout(PATIENCE, member.fatal()).await.expect("in time")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flush_that_hangs_stops_the_member_though_its_thread_never_comes_back() {
    let (hanging, time) = (Hanging::default(), Jumping::new());
    let alone = start(&hanging, &time, kvorum_mvcc::Options::default()).await;
    put(&alone.member, "before", "value").await.expect("a put");
    hanging.must_hang.store(true, Ordering::SeqCst);
    // Enough for a block, so that the store writes something behind.
    for number in 0..20 {
        let key = format!("key{number}");
        put(&alone.member, &key, &"x".repeat(20_000)).await.expect("a put");
    }
    eventually("a flush that hangs", || hanging.hangs.load(Ordering::SeqCst)).await;
    put(&alone.member, "meanwhile", "value").await.expect("it is not late yet");

    time.jump(61);
    let error = fatal(&alone.member).await;
    let FatalError::Hung { worker, time } = error else { panic!("another doubt: {error}") };
    assert_eq!(worker, "kv-store");
    assert!(time >= Duration::from_secs(60), "{time:?}");
    let later = put(&alone.member, "later", "value").await.expect_err("it has stopped");
    assert!(matches!(later, ProposeError::Stopped), "{later}");
    alone.ends_but_for("kv-store").await;
    tokio::time::timeout(PATIENCE, alone.member.shutdown()).await.expect("it waits for nobody");

    hanging.gate.open();
    alone.join();
}

/// Applied entries wait for the store once too much of them is only in memory. The member must stop all the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_writes_wait_for_the_hanging_store_stops_too() {
    let (hanging, time) = (Hanging::default(), Jumping::new());
    let mvcc = kvorum_mvcc::Options { tail_bytes_max: 1 << 20, ..Default::default() };
    let alone = start(&hanging, &time, mvcc).await;
    hanging.must_hang.store(true, Ordering::SeqCst);
    let mut puts = Vec::new();
    for number in 0..60 {
        let (member, key) = (alone.member.clone(), format!("key{number}"));
        puts.push(tokio::spawn(async move { put(&member, &key, &"x".repeat(50_000)).await }));
    }
    eventually("a full tail", || alone.member.reader().store().sizes().tail_is_full).await;
    eventually("a flush that hangs", || hanging.hangs.load(Ordering::SeqCst)).await;
    time.jump(61);
    let error = fatal(&alone.member).await;
    assert!(matches!(error, FatalError::Hung { worker: "kv-store", .. }), "{error}");
    for put in puts {
        let ended = tokio::time::timeout(PATIENCE, put).await.expect("it ends").expect("no panic");
        let is_told = matches!(ended, Ok(_) | Err(ProposeError::Stopped | ProposeError::Timeout));
        assert!(is_told, "{ended:?}");
    }
    alone.ends_but_for("kv-store").await;
    hanging.gate.open();
    alone.join();
}

/// Holds back every sync of the log from now on. The flag is true once one is held.
fn hold_syncs(disk: &FaultyDisk, gate: &Arc<Gate>) -> Arc<AtomicBool> {
    let (hold, is_held) = (gate.clone(), Arc::new(AtomicBool::new(false)));
    let held = is_held.clone();
    disk.set_hook(move |op| {
        if op.kind == OpKind::Sync {
            held.store(true, Ordering::SeqCst);
            hold.pass();
        }
    });
    is_held
}

/// A hanging log loses nothing, so the member is not stopped for it, but it gives up the leadership.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_stalls_gives_up_the_lead_and_follows_when_it_comes_back() {
    let time = Jumping::new();
    let cluster = Cluster::start(Plan { clock: Some(time.clock()), ..Plan::members(3) }).await;
    for round in 0..2 {
        let leader = cluster.leader().await;
        let stalled = cluster.node(leader);
        stalled.put("before", "value").await.expect("a put");
        let gate = Arc::default();
        let is_held = hold_syncs(&stalled.disk, &gate);
        let meanwhile = format!("meanwhile{round}");
        let member = stalled.member.clone();
        let key = meanwhile.clone();
        let putting = tokio::spawn(async move { put(&member, &key, "value").await });
        eventually("a sync that hangs", || is_held.load(Ordering::SeqCst)).await;
        putting.await.expect("no panic").expect("two disks are a majority");
        let other = cluster.other_than(leader);
        eventually("another leads", || {
            other.member.status().leader.is_some_and(|now| now != leader)
        })
        .await;
        let late = format!("late{round}");
        other.put(&late, "value").await.expect("two disks are a majority");
        assert_eq!(other.get(&meanwhile).await.as_deref(), Some("value"));
        // Longer than a step may take: a hanging store would have stopped the member by now.
        time.jump(61);
        tokio::time::sleep(Duration::from_secs(1)).await;
        other.put(&late, "again").await.expect("two disks are a majority");
        stalled.disk.clear_hook();
        gate.open();
        cluster.agree().await;
        assert_ne!(cluster.leader().await, leader, "it follows");
        assert_eq!(stalled.get(&late).await.as_deref(), Some("again"));
        let told = tokio::time::timeout(Duration::from_millis(50), stalled.member.fatal()).await;
        assert!(told.is_err(), "{told:?}");
    }
    cluster.stop().await;
}

/// Without this disk no other member could be elected, so the leader goes on as soon as the disk does.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_is_needed_keeps_the_lead_while_it_stalls() {
    for member_count in [1, 2] {
        let election_timeout = |settings: &mut Settings| {
            settings.election_timeout = Duration::from_secs(1);
        };
        let plan = Plan { adjust: election_timeout, ..Plan::members(member_count) };
        let cluster = Cluster::start(plan).await;
        let node = cluster.node(cluster.leader().await);
        let gate = Arc::default();
        let is_held = hold_syncs(&node.disk, &gate);
        let member = node.member.clone();
        let putting = tokio::spawn(async move { put(&member, "key", "value").await });
        eventually("a sync that hangs", || is_held.load(Ordering::SeqCst)).await;
        // More than an election timeout, with a margin.
        tokio::time::sleep(Duration::from_millis(2500)).await;
        assert!(!putting.is_finished(), "nothing is acknowledged that is not durable");
        node.disk.clear_hook();
        gate.open();
        putting.await.expect("no panic").expect("it still leads");
        cluster.stop().await;
    }
}

/// Every step looks late when a paused process resumes, which must not count as a hang.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_that_ends_soon_after_a_pause_is_no_hang() {
    let (hanging, time) = (Hanging::default(), Jumping::new());
    let alone = start(&hanging, &time, kvorum_mvcc::Options::default()).await;
    hanging.must_hang.store(true, Ordering::SeqCst);
    for number in 0..20 {
        let key = format!("key{number}");
        put(&alone.member, &key, &"x".repeat(20_000)).await.expect("a put");
    }
    eventually("a flush that hangs", || hanging.hangs.load(Ordering::SeqCst)).await;
    time.jump(3600);
    hanging.must_hang.store(false, Ordering::SeqCst);
    hanging.gate.open();
    tokio::time::sleep(Duration::from_secs(2)).await;
    put(&alone.member, "later", "value").await.expect("it goes on");
    alone.member.shutdown().await;
    alone.join();
}
