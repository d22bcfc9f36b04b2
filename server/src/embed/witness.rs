//! The witness, as an embedding program sees it.

use kvorum_proto::peer::WitnessState;
use kvorum_types::MemberId;

/// One member's view of the witness.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct WitnessStatus {
    /// True if the witness votes beside the members.
    pub has_vote: bool,
    /// True if this member's last check of the location has passed. Only voters check.
    pub is_usable: bool,
    /// The member that has gone on with the witness. Its disk may have the only copy of a write.
    pub holder: Option<MemberId>,
    /// The reason why this member cannot use the witness.
    pub fault: Option<String>,
}

impl WitnessStatus {
    pub(super) fn of(state: WitnessState) -> WitnessStatus {
        let WitnessState { has_vote, is_usable, holder, fault, .. } = state;
        WitnessStatus { has_vote, is_usable, holder: holder.map(MemberId), fault }
    }
}
