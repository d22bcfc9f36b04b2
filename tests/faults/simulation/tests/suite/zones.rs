//! Scripts in which a spare can spread the voters better over the zones.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_simulation::machine_id::MachineId;
use kvorum_simulation::profile::Profile;
use kvorum_simulation::switches::ZONE_COUNT;
use kvorum_simulation::workload::connection::ClientWorld;
use kvorum_simulation::world::World;

use crate::script::{in_a_world, member_ids, until, with_autopilot};

const SPARE: MachineId = MachineId(4);

/// Machines 1 and 2 share a zone. Machine 3 and the spare each have a zone of their own.
fn with_shared_zone(profile: &mut Profile) {
    with_autopilot(profile);
    profile.switches.zones = Some(ZONE_COUNT.pow(3) + 2 * ZONE_COUNT.pow(4));
}

/// The machines that vote in the leader's Raft configuration.
fn voters(world: &World) -> Option<BTreeSet<MachineId>> {
    let ids = world.member(world.leader()?)?.voters().pop()?;
    let votes = |id: &MachineId| world.member_id(*id).is_some_and(|it| ids.contains(&it));
    Some(world.machines().into_iter().filter(votes).collect())
}

#[test]
fn a_swap_adds_the_new_vote_first_and_is_not_repeated() {
    in_a_world(3, with_shared_zone, async |world| {
        until(world, "a leader", || world.leader()).await;
        world.add_spare();
        until(world, "the spare's vote", || {
            let voters = voters(world)?;
            assert!(voters.len() >= 3, "{voters:?}");
            voters.contains(&SPARE).then_some(())
        })
        .await;
        world.settle().await.unwrap();
        let ids = member_ids(world);
        world.sleep(Duration::from_secs(60)).await;
        assert_eq!(member_ids(world), ids);
    });
}

#[test]
fn the_next_leader_finishes_a_swap() {
    in_a_world(3, with_shared_zone, async |world| {
        let leader = until(world, "a leader", || world.leader()).await;
        let member = world.member(leader).unwrap();
        world.add_spare();
        let looking = async {
            while member.reader().removed().is_empty() {
                world.sleep(Duration::from_micros(200)).await;
            }
        };
        futures_util::future::select(Box::pin(looking), world.sleep(Duration::from_secs(60))).await;
        let removed = *member.reader().removed().iter().next().expect("the swap has begun");
        assert!(member.voters()[0].contains(&removed), "the swap is not finished");
        world.kill(leader);
        let is_swapped = |it: &BTreeSet<_>| it.len() == 3 && it.contains(&SPARE);
        until(world, "the end of the swap", || voters(world).filter(is_swapped)).await;
        world.start(leader);
        world.settle().await.unwrap();
    });
}
