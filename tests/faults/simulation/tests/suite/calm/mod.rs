//! Runs the simulation's clients on a cluster without faults, and checks their history with a checker of its own. This
//! tells an error of the clients from one of the faults or the checkers.

mod truth;

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_simulation::profile::Profile;
use kvorum_simulation::runtime::Scheduler;
use kvorum_simulation::workload::connection::ClientWorld;
use kvorum_simulation::workload::record::{ClientRequest, History, Recorder};
use kvorum_simulation::workload::{Mix, start};
use kvorum_simulation::world::World;

/// Clients of every kind.
const MIX: Mix = Mix {
    kv: 3,
    nested: 2,
    leases: 3,
    watches: 4,
    locks: 3,
    kubernetes_writers: 2,
    kubernetes_watchers: 2,
    readers: 2,
};

/// Runs all clients for `time` and returns their history.
async fn run(time: Duration) -> History {
    let world = World::new(Profile::calm(3));
    world.machines().into_iter().for_each(|id| world.start(id));
    let recorder = Recorder::default();
    let last = start(&world, MIX, &recorder);
    world.sleep(time).await;
    world.end();
    let held = last.run(&world, &recorder).await.expect("everything works");
    assert_eq!(held.len(), world.machines().len());
    let first = held.values().next();
    assert!(held.values().all(|other| Some(other) == first), "{held:?}");
    world.take_apart();
    assert_eq!(world.take_record().wrong, Vec::<String>::new());
    recorder.take()
}

/// The name of a request's kind.
fn kind(asked: &ClientRequest) -> &'static str {
    match asked {
        ClientRequest::Put(_) => "put",
        ClientRequest::DeleteRange(_) => "delete",
        ClientRequest::Txn(_) => "txn",
        ClientRequest::Range(_) => "range",
        ClientRequest::Compact(_) => "compact",
        ClientRequest::Grant { .. } => "grant",
        ClientRequest::KeepAlive { .. } => "keep alive",
        ClientRequest::TimeToLive { .. } => "time to live",
        ClientRequest::Revoke { .. } => "revoke",
    }
}

#[test]
fn the_history_of_a_calm_cluster_is_consistent() {
    for seed in 1..=3 {
        let mut scheduler = Scheduler::new(seed);
        let history = scheduler.run(run(Duration::from_secs(15))).expect("it ends");
        assert_eq!(scheduler.panics(), Vec::<String>::new());
        let wrong = truth::check(&history);
        assert!(wrong.is_empty(), "seed {seed}: {} wrong:\n{}", wrong.len(), wrong.join("\n"));
        let asked: BTreeSet<&str> =
            history.requests.iter().map(|request| kind(&request.asked)).collect();
        assert_eq!(asked.len(), 9, "every kind of request was made: {asked:?}");
        let heard = history.watched.iter().flat_map(|watched| &watched.heard);
        assert!(heard.map(|heard| heard.events.len()).sum::<usize>() > 100, "watchers heard");
        assert!(!history.locks.is_empty(), "locks were held");
    }
}
