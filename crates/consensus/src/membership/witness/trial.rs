//! Creates a record, and tests on it that the location honours conditions.
//!
//! Some servers ignore a condition. Others check it and write in two steps, so that two writers at once both succeed. The texts
//! of the trial are no records, so a write that is applied late cannot bring a deleted witness back.

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_witness::{Call, Record, StoreError, Version, WitnessId};

use crate::environment::Runtime;
use crate::raft::witness::{Fault, Witness};

/// The number of races, and of the writes in each.
const RACES: usize = 3;
const WRITERS: usize = 4;

/// The pause between the steps of a paced trial. Google's buckets may take only one write to an object in a second.
const PAUSE: Duration = Duration::from_millis(1_100);

/// Succeeds once the object `id` has passed the trial, and holds `first`.
pub(super) async fn create<R: Runtime>(
    witness: &Witness,
    id: WitnessId,
    first: Record,
    is_paced: bool,
) -> Result<(), Fault> {
    let write = async |call| match witness.call::<R>(id, call).await {
        Ok(stored) => Ok(stored.map(|stored| stored.version)),
        Err(StoreError::Conflict) => Ok(None),
        Err(error) => Err(Fault::from(error)),
    };
    let replace = |version: &Version, text| write(Call::Replace(version.clone(), text));
    let pause = || R::sleep(if is_paced { PAUSE } else { Duration::ZERO });
    let created = write(Call::Create("trial".to_owned())).await?.ok_or(StoreError::Conflict)?;
    let mut version = created.clone();
    for race in 0..RACES {
        pause().await;
        let writes = (0..WRITERS).map(|writer| replace(&version, format!("trial-{race}-{writer}")));
        let answers = join_all(writes).await;
        let mut winners = answers.iter().flatten().flatten();
        version = match (winners.next(), winners.next()) {
            (Some(winner), None) => winner.clone(),
            (Some(_), Some(_)) => return Err(Fault::IgnoresConditions),
            (None, _) => {
                let failure = answers.into_iter().find_map(Result::err);
                return Err(failure.unwrap_or(StoreError::Conflict.into()));
            }
        };
    }
    pause().await;
    // The losers of a race may have failed for another reason. This write must be refused for its condition.
    if replace(&created, "trial-outdated".to_owned()).await?.is_some() {
        return Err(Fault::IgnoresConditions);
    }
    pause().await;
    replace(&version, first.encode()).await?.ok_or(StoreError::Conflict)?;
    pause().await;
    Ok(())
}
