//! Tests of the dictionary that a rewritten segment gets.

use kvorum_mvcc::Options;

use crate::support::{Files, Random, Rig, contents, object, uncached_options};

const KEY_COUNT: usize = 300;

/// Writes objects whose field names depend on `kind`, and seals them. Returns the last segment.
fn write(rig: &mut Rig, prefix: &str, kind: u8) -> Vec<u8> {
    let mut random = Random::new(rig.store.revision().cast_unsigned());
    for number in 0..KEY_COUNT {
        let value: Vec<u8> = object(&mut random, 800).iter().map(|byte| byte ^ kind).collect();
        rig.put(&format!("{prefix}{number}"), &value);
    }
    rig.seal();
    rig.files.disk.contents(rig.files.paths().last().unwrap()).unwrap()
}

/// A store whose first segment has a dictionary for its objects, while the newest dictionary is for other ones. Returns the
/// length of that segment too.
fn two_kinds() -> (Rig, usize) {
    let mut rig = Rig::new(Options { batch_bytes: 8 << 10, ..uncached_options(0) });
    let bytes = write(&mut rig, "old", 0).len();
    assert!(bytes < KEY_COUNT * 400, "{bytes} bytes are not compressed");
    write(&mut rig, "sampled", 0x80);
    write(&mut rig, "new", 0x80);
    (rig, bytes)
}

/// Deletes every second key with these prefixes, and compacts.
fn thin_out(rig: &mut Rig, prefixes: &[&str]) {
    for prefix in prefixes {
        (0..KEY_COUNT).step_by(2).for_each(|number| rig.delete(&format!("{prefix}{number}")));
    }
    rig.compact();
}

/// Lets the first segment be rewritten, and checks the files. Returns the number of bytes that they have lost.
fn rewrite(rig: &mut Rig) -> i64 {
    let (expected, before) = (contents(&rig.view()).unwrap(), rig.files.bytes());
    rig.settle();
    assert!(!rig.files.paths().contains(&Files::path(1)));
    let freed = before.cast_signed() - rig.files.bytes().cast_signed();
    let reopened = rig.reopened();
    assert_eq!(reopened.scrub(), 0);
    assert_eq!(contents(&reopened.view()).unwrap(), expected);
    freed
}

#[test]
fn a_rewrite_keeps_the_dictionary_that_suits_its_records() {
    let (mut rig, bytes) = two_kinds();
    thin_out(&mut rig, &["old"]);
    let freed = rewrite(&mut rig);
    assert!(freed > bytes as i64 / 4, "{freed} of {bytes} bytes");
}

#[test]
fn segments_with_different_dictionaries_are_joined() {
    let (mut rig, _) = two_kinds();
    thin_out(&mut rig, &["old", "sampled", "new"]);
    rewrite(&mut rig);
    assert!(rig.files.paths().len() <= 2, "{:?}", rig.files.paths());
}

#[test]
fn a_damaged_compressed_record_is_not_copied() {
    let ((mut rig, bytes), (peer, _)) = (two_kinds(), two_kinds());
    rig.files.disk.flip(&Files::path(1), bytes as u64 * 3 / 4, 1).unwrap();
    assert_eq!(rig.scrub(), 1);
    rig.settle();
    assert_eq!(rig.mend_from(&peer.view()), 1);
    rewrite(&mut rig);
    assert_eq!(contents(&rig.view()).unwrap(), contents(&peer.view()).unwrap());
}
