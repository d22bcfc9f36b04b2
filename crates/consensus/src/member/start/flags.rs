//! The operator's flags as facts for the life cycle, and the record that lets `--force-new-cluster` count only once.

use kvorum_policy::lifecycle::{Flags, ForceFlag, State};
use tracing::warn;

use super::inputs::StartInputs;
use crate::environment::{Autopilot, StartError, file_error};

pub(super) fn read(inputs: &StartInputs<'_>) -> Result<Flags, StartError> {
    let force = match inputs.force_new_cluster {
        false => ForceFlag::Absent,
        true if inputs.directory.had_force_flag().map_err(file_error)? => ForceFlag::Repeated,
        true => ForceFlag::New,
    };
    let autopilot = inputs.autopilot.as_ref();
    Ok(Flags {
        is_new_cluster: autopilot
            .map_or(inputs.configured.initialise, |autopilot| autopilot.may_start_empty),
        force,
        has_autopilot: autopilot.is_some(),
        lists_peers: autopilot.is_some_and(Autopilot::lists_peers),
        election_timeout: inputs.election_timeout,
    })
}

pub(super) fn warn_of_ignored_force(inputs: &StartInputs<'_>, flags: &Flags, state: &State) {
    let member_dir = &inputs.directory.member_dir;
    let data_dir = member_dir.parent().unwrap_or(member_dir);
    if inputs.force_new_cluster && !flags.forces() {
        warn!(
            data_dir = %data_dir.display(),
            "--force-new-cluster is ignored: with --autopilot it counts once; remove the flag, or run `kvorum forget \
             force DATA_DIR` to force again"
        );
    } else if inputs.force_new_cluster && state.is_without_data() {
        warn!(
            data_dir = %data_dir.display(),
            "--force-new-cluster is ignored: this member has no data; remove the flag, or the next start removes all \
             other members"
        );
    }
}

/// Records whether this start has `--force-new-cluster`. Called once the member is open, so that a start that fails neither
/// uses the flag up nor makes it count again.
pub(super) fn record_force(inputs: &StartInputs<'_>) -> Result<(), StartError> {
    let recorded = inputs.directory.record_force_flag(inputs.force_new_cluster);
    // Only the autopilot acts on the record. Without it, an error here would hide that the force is done.
    if inputs.autopilot.is_some() { recorded.map_err(file_error) } else { Ok(()) }
}
