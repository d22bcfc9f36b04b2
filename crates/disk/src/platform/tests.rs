//! One contract for both twins.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::{FileExt, MetadataExt};

use rustix::io::Errno;

use super::portable::sync_with_fallback;

const MIB: u64 = 1 << 20;

macro_rules! contract {
    ($twin:ident) => {
        mod $twin {
            use super::*;
            use crate::platform::$twin as twin;

            #[test]
            fn allocating_takes_blocks_and_keeps_the_content() {
                let file = tempfile::tempfile().unwrap();
                twin::allocate(&file, MIB).unwrap();
                assert_allocated(&file, MIB);
                file.write_all_at(b"abc", MIB - 3).unwrap();
                for bytes in [2 * MIB + 1, 100] {
                    twin::allocate(&file, bytes).unwrap();
                    assert_allocated(&file, 2 * MIB + 1);
                }
                let mut read = [9; 5];
                file.read_exact_at(&mut read, MIB - 4).unwrap();
                assert_eq!(&read, b"\0abc\0");
            }

            #[test]
            fn allocating_fills_the_holes_of_a_sparse_file() {
                let file = tempfile::tempfile().unwrap();
                file.write_all_at(b"abc", MIB).unwrap();
                twin::allocate(&file, MIB + 3).unwrap();
                assert_allocated(&file, MIB + 3);
                let mut read = [9; 4];
                file.read_exact_at(&mut read, MIB - 1).unwrap();
                assert_eq!(&read, b"\0abc");
            }

            #[test]
            fn files_and_directories_are_synced() {
                let dir = tempfile::tempdir().unwrap();
                let file = File::create(dir.path().join("file")).unwrap();
                file.write_all_at(b"abc", 0).unwrap();
                twin::sync_data(&file).unwrap();
                twin::sync_dir(&File::open(dir.path()).unwrap()).unwrap();
            }

            #[test]
            fn a_cached_read_is_whole_or_would_block() {
                let file = tempfile::tempfile().unwrap();
                file.write_all_at(b"abc", 0).unwrap();
                twin::drop_cached(&file, 0, 3);
                let mut read = [0; 2];
                match twin::read_cached_at(&file, 1, &mut read) {
                    Ok(count) => assert_eq!((count, &read), (2, b"bc")),
                    Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
                }
                let beyond = twin::read_cached_at(&file, 2, &mut read);
                assert_eq!(beyond.unwrap_err().kind(), ErrorKind::WouldBlock);
            }

            #[test]
            fn a_file_system_has_no_more_free_blocks_than_blocks() {
                let stats = twin::file_system_stats(&std::env::temp_dir()).unwrap();
                assert!(stats.f_frsize > 0 && stats.f_bavail <= stats.f_blocks);
            }
        }
    };
}

#[cfg(target_os = "linux")]
contract!(linux);
contract!(portable);

fn assert_allocated(file: &File, bytes: u64) {
    let metadata = file.metadata().unwrap();
    assert_eq!(metadata.len(), bytes);
    assert!(metadata.blocks() * 512 >= bytes, "{} blocks", metadata.blocks());
}

#[test]
fn an_unsupported_full_sync_falls_back_to_a_plain_one() {
    for refusal in [Errno::NOTSUP, Errno::NOTTY, Errno::INVAL] {
        sync_with_fallback(|| Err(refusal), || Ok(())).unwrap();
        let failed = sync_with_fallback(|| Err(refusal), || Err(Errno::IO)).unwrap_err();
        assert_eq!(Errno::from_io_error(&failed), Some(Errno::IO));
    }
}

#[test]
fn a_failed_full_sync_is_reported_and_an_interrupted_one_repeated() {
    for result in [Ok(()), Err(Errno::IO), Err(Errno::NOSPC)] {
        let mut results = [Err(Errno::INTR), result].into_iter();
        let synced = sync_with_fallback(|| results.next().unwrap(), || panic!("a second sync"));
        assert_eq!(synced.map_err(|error| Errno::from_io_error(&error).unwrap()), result);
    }
}
