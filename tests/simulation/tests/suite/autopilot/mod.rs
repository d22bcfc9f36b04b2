//! Clusters whose only operator is the autopilot. Each seed kills, wipes, damages, reverts, moves and removes members.
//!
//! In the end all machines are members of one cluster, the wanted number votes, and each has every acknowledged write.
//! `KVORUM_TEST_AUTOPILOT_SEEDS` sets the number of seeds, and `KVORUM_TEST_SEED` runs one with its log.

mod machine;
mod network;

use std::path::Path;
use std::time::Duration;

use kvorum_consensus::{MemberChange, Reconfiguration};
use kvorum_disk::FaultyDisk;
use kvorum_machine::Reply;
use kvorum_mvcc::Read;
use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::PutRequest;
use kvorum_simulation::runtime::{Scheduler, SimRuntime, scheduler};
use openraft_rt::AsyncRuntime;
use prost::Message;

use self::machine::{Site, WAL_DIR, random, sleep_up_to};

const SEEDS: u64 = 6;
const FAULTS: usize = 12;
const WRITERS: usize = 2;

/// The simulated time in which the cluster has to be whole once there are no faults.
const PATIENCE: Duration = Duration::from_secs(120);

#[test]
fn the_autopilot_keeps_the_cluster_whole_and_loses_no_write() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let seeds = match number("KVORUM_TEST_SEED") {
        Some(seed) => {
            kvorum_simulation::logs::print("kvorum_consensus=info").expect("a filter");
            seed..=seed
        }
        None => 1..=number("KVORUM_TEST_AUTOPILOT_SEEDS").unwrap_or(SEEDS),
    };
    for seed in seeds {
        println!("KVORUM_TEST_SEED={seed}");
        let mut scheduler = Scheduler::new(seed);
        scheduler.run(run()).expect("it ends");
        assert_eq!(scheduler.panics(), Vec::<String>::new());
    }
}

async fn run() {
    let voter_count = [3, 3, 5][random(3)];
    let site = Site::new(voter_count, voter_count + random(2));
    (0..site.len()).for_each(|at| site.start(at));
    (0..WRITERS).for_each(|writer| drop(SimRuntime::spawn(write(site.clone(), writer))));
    // The bootstrap is interrupted too, and one founder may lose its disk in it.
    for _ in 0..random(4) {
        interrupt(&site).await;
    }
    if random(4) == 0 {
        let at = random(site.len());
        site.replace_disk(at, FaultyDisk::new());
        site.start(at);
    }
    for _ in 0..FAULTS {
        wait_until_whole(&site).await;
        lose_member(&site, random(site.len())).await;
        for _ in 0..random(3) {
            interrupt(&site).await;
        }
    }
    wait_until_whole(&site).await;
    let acknowledged = site.end_writes();
    assert!(acknowledged.len() > FAULTS, "only {} writes", acknowledged.len());
    SimRuntime::sleep(Duration::from_secs(1)).await;
    for at in 0..site.len() {
        let view = site.member(at).expect("it runs").reader().store().view();
        for (key, revision) in &acknowledged {
            let found = view
                .get(key.as_bytes(), 0)
                .expect("a read")
                .map(|it| (it.mod_revision(), it.version()));
            assert_eq!(found, Some((*revision, 1)), "{key} on machine {at}");
        }
    }
    (0..site.len()).for_each(|at| site.kill(at));
}

/// Puts a new key through a random member, again and again.
async fn write(site: Site, writer: usize) {
    for number in 0.. {
        sleep_up_to(200).await;
        let Some(member) = site.member(random(site.len())) else { continue };
        let key = format!("{writer}/{number}");
        let request = PutRequest {
            key: key.clone().into(),
            value: vec![0; 200].into(),
            ..Default::default()
        };
        let putting = Box::pin(member.propose(CommandKind::Put, request.encode_to_vec().into()));
        if let Ok(Ok(Reply::Put(reply))) =
            SimRuntime::timeout(Duration::from_secs(2), putting).await
        {
            site.acknowledge(key, reply.header.expect("a header").revision);
        }
    }
}

/// A fault that loses no synced data. It is over on return.
async fn interrupt(site: &Site) {
    let at = random(site.len());
    let millis = [50, 500, 3_000][random(3)];
    sleep_up_to(millis).await;
    let kind = random(4);
    println!("{}: machine {at}: interruption {kind}", scheduler::now() / 1_000_000);
    match kind {
        0 => site.kill(at),
        1 => site.set_isolated(at, true),
        _ => {
            site.disk(at).freeze_after(random(12) as u64);
            sleep_up_to(millis).await;
            site.cut_power(at);
        }
    }
    sleep_up_to(4_000).await;
    site.set_isolated(at, false);
    site.start(at);
}

/// A fault after which a machine needs a new id, a new place in the list, or a successor.
async fn lose_member(site: &Site, at: usize) {
    let kind = random(7);
    println!("{}: machine {at}: loss {kind}", scheduler::now() / 1_000_000);
    match kind {
        0 | 1 => site.replace_disk(at, FaultyDisk::new()),
        2 => {
            site.cut_power(at);
            site.disk(at).flip(&Path::new(WAL_DIR).join("identity"), 20, 1).expect("it has a log");
        }
        3 => {
            let copy = site.disk(at).fork();
            site.kill(at);
            site.start(at);
            wait_until_whole(site).await;
            SimRuntime::sleep(Duration::from_secs(1)).await;
            site.replace_disk(at, copy);
            site.start(at);
            // Only peers that run on remember the later run.
            return wait_until_whole(site).await;
        }
        4 => {
            if random(2) == 0 {
                site.replace_disk(at, FaultyDisk::new());
            }
            site.readdress(at);
        }
        5 => {
            let id = site.member(at).expect("it runs").status().id;
            let asked = site.member((at + 1) % site.len()).expect("it runs");
            let rules = Reconfiguration { strict: false, learners_max: 1 };
            drop(asked.change_members(MemberChange::Remove { id }, rules).await);
        }
        _ => {
            site.kill(at);
            SimRuntime::sleep(machine::REMOVE_AFTER + Duration::from_secs(3)).await;
        }
    }
    site.start(at);
}

async fn wait_until_whole(site: &Site) {
    let waiting = async {
        while !is_whole(site).await {
            SimRuntime::sleep(Duration::from_millis(100)).await;
        }
    };
    if SimRuntime::timeout(PATIENCE, Box::pin(waiting)).await.is_err() {
        panic!("the cluster is not whole: {}", site.describe());
    }
}

/// True if every machine is listed at its address and has caught up, and the wanted number of them votes.
async fn is_whole(site: &Site) -> bool {
    let Some(members) = (0..site.len()).map(|at| site.member(at)).collect::<Option<Vec<_>>>()
    else {
        return false;
    };
    for (at, member) in members.iter().enumerate() {
        let reading =
            SimRuntime::timeout(Duration::from_secs(1), Box::pin(member.read_barrier())).await;
        let (id, listed) = (member.status().id, member.reader().members());
        let is_own = |it: &kvorum_machine::Member| {
            it.id == id && it.peer_urls == [site.url(at)] && !it.name.is_empty()
        };
        let voters = listed.iter().filter(|it| !it.is_learner).map(|it| it.id).collect();
        let voter_sets = member.voters();
        if !matches!(reading, Ok(Ok(())))
            || listed.len() != site.len()
            || !listed.iter().any(is_own)
            || voter_sets != [voters]
        {
            return false;
        }
        if voter_sets[0].len() != site.voter_count {
            return false;
        }
    }
    true
}
