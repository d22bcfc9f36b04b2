//! The course of a seed: commands and writes during the faults, a quiet time, and the checks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join, join_all};

use super::checker::Checker;
use super::member::supervise;
use super::network::{FAULTS, LATE_MAX, TICK, up_to};
use super::operator::Operator;
use crate::faults::{self, Fault};
use crate::profile::Profile;
use crate::switches::Switches;
use crate::workload::connection::ClientWorld;
use crate::world::World;

const CLIENT_COUNT: usize = 3;

/// The time after the last late request in which one side has to accept writes, without a command.
const SETTLED_WITHIN: Duration = Duration::from_secs(45);

/// Makes a world one of migrations. Its faults are rarer than usual, as the steps add their own.
pub(crate) fn arrange(profile: &mut Profile) {
    profile.switches = Switches { migrates: true, ..Switches::default() };
    profile.member_count = profile.member_count.min(3);
    profile.weights.retain(|(kind, _)| FAULTS.contains(kind));
    profile.time *= 4;
    profile.fault_interval *= 8;
}

/// Migrates back and forth for `time`, in a world whose members have been started.
pub(crate) async fn run(world: &World, faults: Vec<(Duration, Fault)>, time: Duration) {
    let checker = Checker::default();
    let mailboxes: BTreeMap<_, _> =
        world.machines().into_iter().map(|id| (id, Arc::default())).collect();
    for (id, mailbox) in &mailboxes {
        world.spawn(supervise(world.clone(), *id, Arc::clone(mailbox)).boxed());
    }
    for (at, fault) in faults {
        let then = world.clone();
        world.spawn(world.sleep(at).map(move |()| faults::happen(&then, fault)).boxed());
    }
    let then = world.clone();
    world.spawn(world.sleep(time).map(move |()| then.end()).boxed());

    let operator = Operator {
        world: world.clone(),
        checker: checker.clone(),
        mailboxes,
        relays: world.random(4) != 0,
    };
    let operating = async {
        while !world.is_over() {
            operator.give_command().await;
            world.sleep(up_to(world, 20 * TICK)).await;
        }
    };
    let writing = (0..CLIENT_COUNT).map(|_| async {
        while !world.is_over() {
            checker.write_everywhere(world).await;
            world.sleep(up_to(world, 10 * TICK)).await;
        }
    });
    join(operating, join_all(writing)).await;

    // Each fault repairs itself.
    world.sleep(LATE_MAX + SETTLED_WITHIN).await;
    if !operator.relays {
        // No leader lifts the fence of a cluster that cannot relay: its operator is told to repeat the command.
        operator.give_command().await;
    }
    checker.check_end(world).await;
}
