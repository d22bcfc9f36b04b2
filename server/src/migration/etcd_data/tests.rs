//! Conversions that are interrupted at every step, on a simulated disk.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use flate2::read::GzDecoder;
use kvorum_disk::{Disk, FaultyDisk};
use kvorum_machine::Checkpoints;

use super::convert::{Difference, compare_members};
use super::import::{ImportError, refuse, take_over};
use crate::config::{InitialCluster, MemberConfig, ServerUrl};

const LOG: &str = "0000000000000000-0000000000000000.wal";
/// The revision of the stored files.
const REVISION: i64 = 54;

/// The files that real etcds have written.
const TEST_DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/etcd-data/tests/data");

fn file(name: &str) -> Vec<u8> {
    unpack(&format!("3.5.1/{name}"))
}

fn unpack(name: &str) -> Vec<u8> {
    let packed = std::fs::read(format!("{TEST_DATA}/{name}.gz")).unwrap();
    let mut content = Vec::new();
    GzDecoder::new(&packed[..]).read_to_end(&mut content).unwrap();
    content
}

fn config() -> MemberConfig {
    let mut config = without_flag();
    config.bootstrap.import_etcd_data = true;
    config
}

/// A disk with the data directory of a killed etcd.
fn disk() -> FaultyDisk {
    let disk = FaultyDisk::new();
    for (dir, name, stored) in [("snap", "db", "killed.db"), ("wal", LOG, LOG)] {
        let dir = Path::new("/data/member").join(dir);
        disk.create_dir_all(&dir).unwrap();
        disk.set_contents(&dir.join(name), &file(stored)).unwrap();
    }
    disk
}

/// Adds the data directory after a history of etcd 3.4, with its log in `log`.
fn add_history(disk: &FaultyDisk, history: &str, log: &str) {
    for entry in std::fs::read_dir(format!("{TEST_DATA}/3.4.23/{history}")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let Some(name) = name.strip_suffix(".gz") else { continue };
        let dir = Path::new(if name == LOG { log } else { "/data/member/snap" });
        disk.create_dir_all(dir).unwrap();
        disk.set_contents(&dir.join(name), &unpack(&format!("3.4.23/{history}/{name}"))).unwrap();
    }
}

fn without_flag() -> MemberConfig {
    let mut config = MemberConfig::default();
    config.storage.data_dir = "/data".into();
    config.network.initial_advertise_peer_urls = vec![ServerUrl::http("127.0.0.1", 2380)];
    config
}

fn import(disk: &FaultyDisk, config: &MemberConfig) -> Result<(), ImportError> {
    import_with_log(disk, config, "/data/member/wal")
}

/// Looks at the directories as a start does.
fn import_with_log(disk: &FaultyDisk, config: &MemberConfig, log: &str) -> Result<(), ImportError> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    if !config.bootstrap.import_etcd_data {
        refuse(config, &disk, Path::new(log))?;
    }
    take_over(config, &disk, Path::new(log))
}

/// Panics unless the converted data is whole and the original is what it was.
fn assert_converted(disk: &FaultyDisk, at: &str) {
    let member = PathBuf::from("/data/member");
    let found = Checkpoints::find(Arc::new(disk.clone()), &member, Default::default())
        .unwrap()
        .latest()
        .unwrap();
    assert_eq!((found.revision, found.compact_revision), (REVISION, 30), "{at}");
    let identity = kvorum_wal::identity(disk, &member.join("wal")).unwrap();
    assert_eq!(identity.unwrap().member.0, found_member(), "{at}");
    assert_eq!(disk.contents(Path::new("/data/member.etcd/snap/db")).unwrap(), file("killed.db"));
    let log = Path::new("/data/member.etcd/wal").join(LOG);
    assert_eq!(disk.contents(&log).unwrap(), file(LOG), "{at}");
    assert!(!disk.exists(Path::new("/data/member.new")).unwrap(), "{at}");
}

/// The id of the member that wrote the stored files.
fn found_member() -> u64 {
    let data = kvorum_etcd_data::EtcdData::open(Arc::new(disk()), Path::new("/data"), None);
    data.unwrap().member().unwrap().0
}

#[test]
fn a_conversion_that_is_interrupted_anywhere_is_finished_by_the_next_start() {
    let config = config();
    let mut interrupted = 0;
    loop {
        let disk = disk();
        disk.halt_after(interrupted);
        let is_done = import(&disk, &config).is_ok();
        disk.clear_faults();
        disk.power_loss(interrupted);
        if !is_done {
            import(&disk, &config).unwrap();
        }
        assert_converted(&disk, &format!("after {interrupted} changes"));
        // A further start finds nothing to do.
        import(&disk, &config).unwrap();
        if is_done {
            break;
        }
        interrupted += 1;
    }
    assert!(interrupted > 10, "{interrupted} changes");
}

#[test]
fn a_full_disk_is_reported_as_one_and_the_conversion_can_be_started_again() {
    let disk = disk();
    disk.set_capacity(Some(200_000));
    let refused = import(&disk, &config()).unwrap_err().to_string();
    assert!(refused.contains("the disk of /data is full"), "{refused}");
    disk.set_capacity(None);
    import(&disk, &config()).unwrap();
    assert_converted(&disk, "after a full disk");
}

#[test]
fn without_the_flag_the_data_is_refused_and_stays_as_it_is() {
    let disk = disk();
    let config = without_flag();
    let refused = import(&disk, &config).unwrap_err().to_string();
    assert!(
        refused.contains("`kvorum migrate --from /data --data-dir NEW --initial-adv"),
        "{refused}"
    );
    assert!(refused.contains("--import-etcd-data"), "{refused}");
    assert_eq!(disk.contents(Path::new("/data/member/snap/db")).unwrap(), file("killed.db"));
}

#[test]
fn the_printed_command_makes_the_members_find_each_other() {
    let url = |port| vec![ServerUrl::http("10.0.0.1", port)];
    let members = [("m1".to_owned(), url(1)), ("m2".to_owned(), url(2))];
    let mut config = MemberConfig { name: "m1".to_owned(), ..without_flag() };
    config.network.initial_advertise_peer_urls = url(1);
    config.bootstrap.initial_cluster = InitialCluster::new(members);
    let refused = import(&disk(), &config).unwrap_err().to_string();
    let expected = "`kvorum migrate --from /data --data-dir NEW --name m1 --initial-advertise-peer-urls http://10.0.0.1:1 \
                  --initial-cluster m1=http://10.0.0.1:1,m2=http://10.0.0.1:2`";
    assert!(refused.contains(expected), "{refused}");
}

#[test]
fn an_empty_cluster_does_not_begin_beside_the_data_of_an_etcd() {
    let disk = disk();
    disk.rename(Path::new("/data"), Path::new("a.etcd")).unwrap();
    let named_a = |data_dir: &str| {
        let mut config = MemberConfig { name: "a".to_owned(), ..without_flag() };
        config.storage.data_dir = data_dir.into();
        config
    };
    let refused = import(&disk, &named_a("a.kvorum")).unwrap_err();
    assert!(refused.to_string().contains("start with --data-dir a.etcd"), "{refused}");
    import(&disk, &named_a("other")).unwrap();

    for config in [without_flag(), config()] {
        let refused = import_with_log(&disk, &config, "a.etcd/member/wal").unwrap_err();
        assert!(matches!(refused, ImportError::EtcdLog(_)), "{refused}");
    }
}

/// Regression: after a conversion in etcd's default directory, a start without `--data-dir` served an empty store.
#[test]
fn an_empty_cluster_does_not_begin_beside_converted_data() {
    let disk = disk();
    import(&disk, &config()).unwrap();
    disk.rename(Path::new("/data"), Path::new("default.etcd")).unwrap();
    for mut config in [without_flag(), config()] {
        config.storage.data_dir = "default.kvorum".into();
        let refused = import_with_log(&disk, &config, "default.kvorum/member/wal").unwrap_err();
        assert!(refused.to_string().contains("start with --data-dir default.etcd;"), "{refused}");
    }
}

#[test]
fn a_restored_directory_needs_no_flag_wherever_its_log_is_and_its_conversion_is_interrupted() {
    for (log, stored_log) in [("/data/member/wal", "/data/member.etcd/wal"), ("/log", "/log.etcd")]
    {
        for interrupted in 0.. {
            let (disk, at) = (FaultyDisk::new(), format!("{log}, after {interrupted} changes"));
            add_history(&disk, "just-restored.stopped", log);
            let foreign = ["/log/notes", "/log.kvorum-new/more-notes", "/data/member.new/notes"];
            for path in foreign.map(Path::new) {
                disk.create_dir_all(path.parent().unwrap()).unwrap();
                disk.set_contents(path, b"").unwrap();
            }
            disk.halt_after(interrupted);
            let is_done = import_with_log(&disk, &without_flag(), log).is_ok();
            disk.clear_faults();
            disk.power_loss(interrupted);
            import_with_log(&disk, &without_flag(), log).expect(&at);
            let found = Checkpoints::find(
                Arc::new(disk.clone()),
                Path::new("/data/member"),
                Default::default(),
            );
            assert_eq!(found.unwrap().latest().unwrap().revision, 8, "{at}");
            assert!(!kvorum_wal::is_unused(&disk, Path::new(log)).unwrap(), "{at}");
            assert_eq!(disk.list(Path::new(stored_log)).unwrap(), [LOG], "{at}");
            let exists = |path: &str| disk.exists(Path::new(path)).unwrap();
            assert!(exists("/log/notes") && exists("/data/member/notes"), "{at}");
            assert!(exists("/log/more-notes") || exists("/log.kvorum-new/more-notes"), "{at}");
            if is_done {
                break;
            }
        }
    }
}

#[test]
fn a_restored_directory_needs_the_flag_once_an_etcd_has_served_from_it() {
    let disk = FaultyDisk::new();
    add_history(&disk, "restored.stopped", "/data/member/wal");
    assert!(matches!(import(&disk, &without_flag()), Err(ImportError::EtcdData { .. })));
}

#[test]
fn a_second_restore_keeps_the_original_of_the_first() {
    let disk = FaultyDisk::new();
    for stored in ["/data/member.etcd/snap/db", "/data/member.etcd.2/snap/db"] {
        add_history(&disk, "just-restored.stopped", "/data/member/wal");
        import(&disk, &without_flag()).unwrap();
        assert!(disk.exists(Path::new(stored)).unwrap());
        disk.remove_dir_all(Path::new("/data/member")).unwrap();
    }
}

/// A disk with a cluster of two whose database has other members too, and those two as a value of `--initial-cluster`.
fn with_stale_members() -> (FaultyDisk, String) {
    let disk = FaultyDisk::new();
    add_history(&disk, "restored.stopped", "/data/member/wal");
    let text =
        std::fs::read_to_string(format!("{TEST_DATA}/3.4.23/restored.stopped/expected")).unwrap();
    let pair = |line: &str| line.split(' ').skip(1).collect::<Vec<_>>().join("=");
    (disk, text.lines().skip(1).map(pair).collect::<Vec<_>>().join(","))
}

#[test]
fn the_members_are_compared_with_the_flag() {
    let (disk, members) = with_stale_members();
    let data = kvorum_etcd_data::EtcdData::open(Arc::new(disk), Path::new("/data"), None).unwrap();
    let compared = |flag: &str| compare_members(&data, &flag.parse().unwrap());
    assert_eq!((compared(&members), compared("")), (None, None));
    let (first, second) = members.split_once(',').unwrap();
    let other = "other=http://10.0.0.1:1";
    let difference = Difference { only_in_data: second.into(), only_in_flag: other.into() };
    assert_eq!(compared(&format!("{first},{other}")), Some(difference));
}

#[test]
fn members_that_only_the_database_names_must_be_those_of_the_flag() {
    let (disk, members) = with_stale_members();
    let names = disk.list(Path::new("/data/member/snap")).unwrap();
    let name = names.iter().find(|name| name.ends_with(".snap")).unwrap();
    // A directory in its place cannot be read.
    let snapshot = Path::new("/data/member/snap").join(name);
    disk.remove(&snapshot).unwrap();
    disk.create_dir_all(&snapshot).unwrap();
    let mut config = config();
    config.bootstrap.initial_cluster = members.parse().unwrap();
    let refused = import(&disk, &config).unwrap_err();
    assert!(matches!(refused, ImportError::UnconfirmedMembers { .. }), "{refused}");
    config.bootstrap.force_new_cluster = true;
    import(&disk, &config).unwrap();
}

#[test]
fn data_that_was_retained_before_is_not_overwritten() {
    let disk = disk();
    disk.create_dir_all(Path::new("/data/member.etcd")).unwrap();
    let refused = import(&disk, &config()).unwrap_err();
    assert!(matches!(refused, ImportError::RetainedExists(_)), "{refused}");
}

/// Version 0.1.0 started beside etcd's files.
#[test]
fn a_corrupt_log_of_kvorum_does_not_make_way_for_the_old_data_of_etcd() {
    let disk = disk();
    let identity = Path::new("/data/member/wal/identity");
    disk.set_contents(identity, b"damaged").unwrap();
    import(&disk, &config()).unwrap();
    assert_eq!(disk.contents(identity).unwrap(), b"damaged");
}
