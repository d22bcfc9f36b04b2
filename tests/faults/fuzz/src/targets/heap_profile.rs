//! A dump of the allocator's profiler, which is converted to a file for pprof.
//!
//! Input: the dump.
//!
//! - The dump is refused with a message, or becomes a compressed file that is not empty, and the same each time.

use kvorum_heap::pprof;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Runs the target.
pub fn heap_profile(bytes: &[u8]) {
    match pprof(bytes, 7) {
        Err(error) => assert!(!error.to_string().is_empty(), "refused without a word: {error:?}"),
        Ok(file) => {
            // The last four bytes hold the uncompressed size.
            let packed_bytes = file.last_chunk().map(|last| u32::from_le_bytes(*last));
            assert!(file.starts_with(&GZIP_MAGIC), "not packed: {file:02x?}");
            assert!(packed_bytes.is_some_and(|bytes| bytes > 0), "an empty profile");
            assert_eq!(pprof(bytes, 7), Ok(file));
        }
    }
}

/// The initial inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    let dumps = [
        "heap_v2/524288\n  t*: 3: 1200000 [0: 0]\n  t0: 3: 1200000 [0: 0]\n@ 0x55d0 0x4010\n  \
         t*: 2: 1100000 [0: 0]\n  t0: 2: 1100000 [0: 0]\n@ 0x55d1\n  t*: 1: 100000 [0: 0]\n\n\
         MAPPED_LIBRARIES:\n4000-6000 r-xp 00001000 fe:00 123 /usr/bin/kvorum\n\
         7000-8000 rw-p 00000000 00:00 0\n8000-9000 r-xp 00000000 00:00 0 [vdso]\n",
        "heap_v2/1\n  t*: 0: 0 [0: 0]\n\nMAPPED_LIBRARIES:\n",
    ];
    dumps.iter().map(|dump| dump.as_bytes().to_vec()).collect()
}
