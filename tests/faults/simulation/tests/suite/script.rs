//! Runs a script in a world without other faults.

use std::time::Duration;

use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::PutRequest;
use kvorum_simulation::faults::{Fault, Kind};
use kvorum_simulation::machine_id::MachineId;
use kvorum_simulation::profile::Profile;
use kvorum_simulation::run::Plan;
use kvorum_simulation::runtime::Scheduler;
use kvorum_simulation::switches::{AutopilotSwitch, Switches};
use kvorum_simulation::workload::connection::ClientWorld;
use kvorum_simulation::world::World;
use kvorum_types::MemberId;
use prost::Message;

/// The simulated time limit of each step.
const PATIENCE: Duration = Duration::from_secs(60);

/// Runs `act` in a world with this many members and no other faults.
pub fn in_a_calm_world(member_count: u64, act: impl AsyncFnOnce(&World)) {
    in_a_world(member_count, |_| (), act);
}

pub fn in_a_world(member_count: u64, change: impl Fn(&mut Profile), act: impl AsyncFnOnce(&World)) {
    let mut profile = Plan::draw(1).profile;
    profile.member_count = member_count;
    profile.health_interval = Duration::ZERO;
    profile.auto_promote = false;
    profile.switches = Switches::default();
    (profile.delay_nanos, profile.patience) = ((100_000, 500_000), 1);
    profile.heartbeat_interval = Duration::from_millis(100);
    profile.election_timeout = 10 * profile.heartbeat_interval;
    change(&mut profile);
    let mut scheduler = Scheduler::new(1);
    let running = async {
        let world = World::new(profile);
        for id in world.machines() {
            world.start(id);
        }
        act(&world).await;
        world.take_apart();
        assert_eq!(world.take_record().wrong, Vec::<String>::new());
    };
    scheduler.run(running).expect("it ends");
}

pub async fn until<T>(world: &World, what: &str, look: impl Fn() -> Option<T>) -> T {
    let deadline = Duration::from_nanos(world.now()) + PATIENCE;
    loop {
        if let Some(seen) = look() {
            return seen;
        }
        if Duration::from_nanos(world.now()) >= deadline {
            panic!("not in time: {what}\n{}", world.take_record().last_events.join("\n"));
        }
        world.sleep(Duration::from_millis(20)).await;
    }
}

pub fn fault(kind: Kind, seed: u64) -> Fault {
    Fault { after: Duration::ZERO, kind, seed }
}

pub fn with_autopilot(profile: &mut Profile) {
    let voters = profile.member_count as usize;
    profile.switches.autopilot =
        Some(AutopilotSwitch { voters, joining_count: 0, remove_after_elections: 8 });
}

pub fn member_ids(world: &World) -> Vec<MemberId> {
    world.machines().into_iter().filter_map(|id| world.member_id(id)).collect()
}

/// Writes through one member and ignores the result.
pub async fn write(world: &World, id: MachineId, number: u64) {
    let key = format!("{}", number % 10).into();
    let value = vec![b'x'; 500].into();
    let request = PutRequest { key, value, ..PutRequest::default() };
    let connection = world.connection(id).expect("it runs");
    let putting = connection.served.propose(CommandKind::Put, request.encode_to_vec().into());
    // A member that is killed meanwhile never answers.
    drop(futures_util::future::select(putting, world.sleep(Duration::from_secs(10))).await);
}
