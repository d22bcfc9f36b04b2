//! Runs clients of all kinds at once, and the checkers at the end.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_checkers::history::{History, Input, Output};
use kvorum_checkers::report::{self, Found};
use kvorum_checkers::{lease, linear};
use kvorum_proto::api::etcdserverpb::RangeRequest;
use kvorum_tests::{Endpoint, eventually, say_seed};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::outside::client::{Client, Shared};
use crate::outside::keys::{get, put};
use crate::outside::members::Observed;
use crate::outside::watchers::Follower;
use crate::outside::{keys, leases, locks};

const KEY_CLIENTS: u64 = 4;
const LEASE_CLIENTS: u64 = 2;
const LOCK_CLIENTS: u64 = 2;
const WATCHERS: u64 = 3;

/// The number of faults to print.
const SHOWN_MAX: usize = 5;

/// Running clients.
pub struct Load {
    shared: Arc<Shared>,
    members: Arc<Observed>,
    clients: JoinSet<()>,
    followers: JoinSet<()>,
    goal: watch::Sender<Option<i64>>,
}

impl Load {
    /// Starts the clients on an empty cluster.
    pub fn start(endpoints: Vec<Endpoint>, seed: u64) -> Load {
        say_seed(seed);
        let shared = Arc::new(Shared::new(endpoints, seed));
        let (mut clients, mut followers) = (JoinSet::new(), JoinSet::new());
        let mut number = 0;
        let mut next = || {
            number += 1;
            Client::new(&shared, number)
        };
        (0..KEY_CLIENTS).for_each(|_| drop(clients.spawn(keys::run(next()))));
        (0..LEASE_CLIENTS).for_each(|_| drop(clients.spawn(leases::run(next()))));
        (0..LOCK_CLIENTS).for_each(|_| drop(clients.spawn(locks::run(next()))));
        let members = Arc::new(Observed::new(&shared));
        for member in 0..shared.endpoints.len() {
            clients.spawn(members.clone().follow(member));
        }
        let (goal, target) = watch::channel(None);
        for number in 0..WATCHERS {
            followers.spawn(Follower::new(&shared, 100 + number, target.clone()).run());
        }
        Load { shared, members, clients, followers, goal }
    }

    /// Waits for this many further responses.
    pub async fn wait_for(&self, count: u64) {
        let answered = || self.shared.answered.load(Ordering::Relaxed);
        let target = answered() + count;
        eventually("answers", async || match answered() {
            found if found >= target => Ok(()),
            found => Err(found),
        })
        .await;
    }

    /// Records that a member is about to be restarted. To be called after its end and before its next start.
    pub fn starts(&self, member: usize) {
        self.members.starts(member);
    }

    /// Stops the clients and runs the checkers. All members must run, or be about to start.
    pub async fn finish(mut self, name: &str) {
        self.shared.is_over.store(true, Ordering::SeqCst);
        while let Some(ended) = self.clients.join_next().await {
            ended.expect("a client ends well");
        }
        let mut last = Client::new(&self.shared, 0);
        self.members.wait_for_service(&mut last).await;
        wait_for_leases(&mut last).await;
        let goal = eventually("the last write", async || {
            let value = last.value();
            match last.ask(Input::Put(put("end", &value))).await {
                Some(Output::Put(answer)) => Ok(answer.header.map_or(0, |header| header.revision)),
                other => Err(other),
            }
        })
        .await;
        self.goal.send_replace(Some(goal));
        while let Some(ended) = self.followers.join_next().await {
            ended.expect("a watcher ends well");
        }
        check(name, &self.shared.take_history(), &self.members);
    }
}

/// Waits until all leases have ended and their keys are gone.
async fn wait_for_leases(client: &mut Client) {
    for prefix in [leases::PREFIX, locks::PREFIX] {
        eventually("all leases to end", async || {
            let range_end = prefix.replace('/', "0").into();
            let request = RangeRequest { range_end, ..get(prefix) };
            match client.ask(Input::Range(request)).await {
                Some(Output::Range(found)) if found.count == 0 => Ok(()),
                other => Err(other),
            }
        })
        .await;
    }
}

fn check(name: &str, history: &History, members: &Observed) {
    let unknown = history.ops.iter().filter(|op| op.end.is_none()).count();
    let heard: usize = history.watchers.iter().map(|watcher| watcher.heard.len()).sum();
    let rules = report::Rules {
        limits: linear::Limits::default(),
        // All members share the machine's clock. `wait_for_leases` has checked that no lease is late.
        lease: lease::Rules {
            fastest_permille: 1000,
            slowest_permille: 1000,
            calm_since: None,
            late_max: 0,
            rise_max: None,
        },
    };
    let result = report::check(history, &rules);
    let (compared, broken) = members.check();
    eprintln!(
        "{name}: {} requests ({unknown} of unknown outcome), {} watchers with {heard} messages, {} deeds with locks, \
         {compared} revisions compared among members, revision {}, {} steps",
        history.ops.len(),
        history.watchers.len(),
        history.locks.len(),
        result.revision,
        result.steps,
    );
    let faults: Vec<&Found> = broken.iter().chain(&result.faults).collect();
    for fault in faults.iter().take(SHOWN_MAX) {
        eprintln!("{fault}");
    }
    assert!(faults.is_empty(), "{} rules were broken", faults.len());
    assert!(compared > 0, "no two members were seen at the same revision");
    assert!(!result.is_undecided, "no order was found in {} steps", result.steps);
}
