//! Member and cluster ids: the same URLs and token give the same ids as in etcd.

use kvorum_types::{ClusterId, MemberId};
use sha1::{Digest, Sha1};

/// Prefix of the hashed bytes for a restored cluster. No URL begins like this, so the hash cannot equal that of a
/// member.
const RESTORED: &str = "restored from a backup";

/// The id of the member with these peer URLs in the cluster created with `token`.
///
/// - The order of `peer_urls` does not matter.
/// - `joined_at`, in seconds since 1970, distinguishes a member that joins later from an earlier one at the same
///   address; an initial member has none.
pub(crate) fn member_id<U: AsRef<str>>(
    peer_urls: &[U],
    token: &str,
    joined_at: Option<u64>,
) -> MemberId {
    let mut urls: Vec<&str> = peer_urls.iter().map(AsRef::as_ref).collect();
    urls.sort_unstable();
    let mut hash = Sha1::new();
    for url in urls {
        hash.update(url);
    }
    hash.update(token);
    if let Some(seconds) = joined_at {
        hash.update(seconds.to_string());
    }
    MemberId(first_eight(hash))
}

/// The id of the cluster whose initial members are `members`, in any order.
pub(crate) fn cluster_id(members: &[MemberId]) -> ClusterId {
    let mut members = members.to_vec();
    members.sort_unstable();
    let mut hash = Sha1::new();
    for member in members {
        hash.update(member.0.to_be_bytes());
    }
    ClusterId(first_eight(hash))
}

/// The id of a cluster restored from a backup. `bootstrapped` is the id that a new, empty cluster would have, and `marks`
/// identify the restored state.
///
/// - It differs from `bootstrapped`, which may be the id of the cluster that was backed up: the old and the new members must
///   not talk to each other. etcd relies on a different token for that.
/// - It is the same on all members restored from the same state.
pub(crate) fn restored_cluster_id(bootstrapped: ClusterId, marks: &[u64]) -> ClusterId {
    let mut hash = Sha1::new();
    hash.update(RESTORED);
    hash.update(bootstrapped.0.to_be_bytes());
    for mark in marks {
        hash.update(mark.to_be_bytes());
    }
    ClusterId(first_eight(hash))
}

fn first_eight(hash: Sha1) -> u64 {
    let digest: [u8; 20] = hash.finalize().into();
    let [a, b, c, d, e, f, g, h, ..] = digest;
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}

#[cfg(test)]
mod tests {
    use super::*;

    // The ids that every etcd started without flags shows.
    #[test]
    fn a_member_started_without_flags_has_etcds_well_known_ids() {
        let member = member_id(&["http://localhost:2380"], "etcd-cluster", None);
        assert_eq!(member, MemberId(0x8e9e_05c5_2164_694d));
        assert_eq!(cluster_id(&[member]), ClusterId(0xcdf8_1819_4e3a_8c32));
    }

    // Ids listed by etcd 3.5.1 for --initial-cluster
    // a=http://127.0.0.1:31380,b=http://127.0.0.1:31381,b=http://127.0.0.1:31382,c=http://127.0.0.1:31383.
    #[test]
    fn three_members_and_a_token_have_the_ids_that_etcd_listed() {
        let token = "tok-1";
        let a = member_id(&["http://127.0.0.1:31380"], token, None);
        let b = member_id(&["http://127.0.0.1:31382", "http://127.0.0.1:31381"], token, None);
        let c = member_id(&["http://127.0.0.1:31383"], token, None);
        assert_eq!(a, MemberId(17_682_899_107_222_035_216));
        assert_eq!(b, MemberId(3_925_924_438_847_983_499));
        assert_eq!(c, MemberId(5_208_857_219_595_260_096));
        assert_eq!(cluster_id(&[a, b, c]), ClusterId(12_838_659_231_624_881_376));
        assert_eq!(cluster_id(&[c, a, b]), cluster_id(&[a, b, c]));
    }

    #[test]
    fn the_id_of_a_restored_cluster_depends_on_the_restored_state() {
        let bootstrapped = ClusterId(7);
        let restored = restored_cluster_id(bootstrapped, &[1, 2]);
        assert_ne!(restored, bootstrapped);
        assert_eq!(restored, restored_cluster_id(bootstrapped, &[1, 2]));
        for marks in [&[1, 3][..], &[2, 1], &[1], &[]] {
            assert_ne!(restored, restored_cluster_id(bootstrapped, marks), "{marks:?}");
        }
        assert_ne!(restored, restored_cluster_id(ClusterId(8), &[1, 2]));
    }

    #[test]
    fn a_member_that_joins_later_gets_another_id_at_the_same_address() {
        let urls = ["http://127.0.0.1:2380"];
        let first = member_id(&urls, "", None);
        let later = member_id(&urls, "", Some(1_700_000_000));
        assert_ne!(first, later);
        assert_ne!(later, member_id(&urls, "", Some(1_700_000_001)));
        // From etcd's own tests, for 1984-12-23T15:04:05Z.
        let known = member_id(&["http://10.0.0.8:2379"], "", Some(472_662_245));
        assert_eq!(known, MemberId(2_448_790_162_483_548_276));
    }
}
