//! A backup file, as an operator gives it to `kvorum snapshot status` and `restore`.
//!
//! Input: flag for correct checksums; flag to skip the digest; amount by which to raise the revision; flag to mark the
//! history as compacted; the file.
//!
//! - The file is refused, or becomes the first state of a cluster that works.
//! - A file that is accepted with its digest is accepted without the check too, with the same content.

use std::path::Path;
use std::sync::Arc;

use kvorum_disk::{Disk, FaultyDisk};
use kvorum_machine::{BackupCheck, BackupFile, Bootstrap, LogExtent, MemberSeed, RESTORED_AT};
use kvorum_types::MemberId;

use crate::input::{Input, Writer, raw_and_sealed};
use crate::rig::{Rig, member_dir};
use crate::samples::{membership, sample};
use crate::{examine, seal};

/// Runs the target.
pub fn backup(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let (is_sealed, skips_digest) = (input.flag(), input.flag());
    let (bump_revision, mark_compacted) = (input.u64(), input.flag());
    let mut file = input.rest().to_vec();
    if is_sealed {
        seal::backup(&mut file);
    }
    let disk = FaultyDisk::new();
    let path = Path::new("/saved/backup.db");
    disk.create_dir_all(Path::new("/saved")).expect("the disk works");
    disk.set_contents(path, &file).expect("the disk works");
    let unchecked = BackupFile::verify(&disk, path, BackupCheck::NoDigest);
    let checked = BackupFile::verify(&disk, path, BackupCheck::Digest);
    if let Ok(checked) = &checked {
        let unchecked = unchecked.as_ref().map(BackupFile::summary);
        assert_eq!(Some(checked.summary()), unchecked.ok(), "looking at less finds more");
    }
    let verified = if skips_digest { unchecked } else { checked };
    let Ok(verified) = verified else { return };
    let members = vec![MemberSeed {
        id: MemberId(1),
        name: "m1".to_owned(),
        peer_urls: vec!["http://m1:2380".to_owned()],
        is_learner: false,
    }];
    let new_cluster =
        Bootstrap { membership: membership(), members, bump_revision, mark_compacted };
    let bootstrapped = verified.bootstrap(Arc::new(disk.clone()), &member_dir(), new_cluster);
    if bootstrapped.is_err() {
        return;
    }
    let log = LogExtent { purged: Some(RESTORED_AT.index) };
    if let Ok(mut rig) = Rig::open(disk, log) {
        examine::machine(&mut rig);
    }
}

/// The initial inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    let of = |skips_digest: u8, bump_revision: u64, mark_compacted: u8, file: &[u8]| {
        Writer::new().byte(skips_digest).u64(bump_revision).byte(mark_compacted).raw(file)
    };
    let sample = sample();
    let all = [
        of(0, 0, 0, &sample.backup),
        of(0, 1_000_000, 1, &sample.backup),
        of(1, 0, 0, &sample.checkpoint),
        of(1, u64::MAX, 0, &sample.backup),
    ];
    all.iter().flat_map(raw_and_sealed).collect()
}
