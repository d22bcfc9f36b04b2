//! The majority that every decision counts by.

use kvorum_types::MemberId;

/// True if the voters for which `counts` holds are a majority.
pub fn is_quorum<'a>(
    voters: impl IntoIterator<Item = &'a MemberId> + Copy,
    counts: impl Fn(MemberId) -> bool,
) -> bool {
    voters.into_iter().filter(|id| counts(**id)).count() > voters.into_iter().count() / 2
}
