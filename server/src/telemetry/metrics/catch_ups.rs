//! Metrics of the members that catch up by a snapshot. The leader has them for its followers, and a follower for itself.

use kvorum_peer::PEERS_MAX;
use kvorum_proto::peer::CatchUp;
use kvorum_types::MemberId;

use super::sampled::Sampled;

/// Sets the gauges of all `members`. Those of a member that does not catch up are 0.
pub(super) fn sample(
    page: &mut Sampled,
    members: impl Iterator<Item = MemberId>,
    catch_ups: &[CatchUp],
) {
    let mut gauges = |name, help| page.gauges(name, help, &["member"], PEERS_MAX);
    let stage = gauges(
        "kvorum_catch_up_stage",
        "Stage of the member's catch-up by a snapshot: 1 transfer, 2 index, 3 switch, 4 replay; 0 if this one knows of none",
    );
    let done = gauges(
        "kvorum_catch_up_stage_done",
        "Work done in the stage of the member's catch-up: bytes, records or entries",
    );
    let size = gauges(
        "kvorum_catch_up_stage_size",
        "All work of the stage of the member's catch-up, in the same unit; 0 if it is not known",
    );
    let seconds_left = gauges(
        "kvorum_catch_up_stage_remaining_seconds",
        "Estimated time until the stage of the member's catch-up ends; -1 if there is no estimate",
    );
    for id in members {
        let none = CatchUp { seconds_left: Some(0), ..CatchUp::default() };
        let catch_up = catch_ups.iter().find(|it| it.member_id == id.0).unwrap_or(&none);
        let progress = catch_up.progress.unwrap_or_default();
        let labels = [&*id.to_string()];
        stage.with(&labels).set(progress.stage);
        done.with(&labels).set(progress.done);
        size.with(&labels).set(progress.total);
        seconds_left.with(&labels).set(catch_up.seconds_left.map_or(-1, i128::from));
    }
}
