//! Tests of the executable's command line that need no running member.

use std::path::Path;
use std::process::{Command, Output};
use std::sync::Arc;

use kvorum_disk::{Disk, RealDisk};
use kvorum_types::{ClusterId, MemberId, Position};
use kvorum_wal::{LogEntry, Options};

fn kvorum(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_kvorum"))
        .args(arguments)
        .env_clear()
        .output()
        .expect("the executable was built for this test")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn the_version_names_kvorum_and_the_api() {
    let output = kvorum(&["--version"]);
    assert!(output.status.success());
    let said = text(&output.stdout);
    assert!(said.contains(env!("CARGO_PKG_VERSION")) && said.contains("3.7.4"), "{said}");
}

#[test]
fn an_unknown_flag_is_refused_naming_the_nearest() {
    let output = kvorum(&["--data-dri", "/nowhere"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(text(&output.stderr).contains("--data-dir"), "{}", text(&output.stderr));
}

#[test]
fn flags_may_stand_in_front_of_a_snapshot_command() {
    let output = kvorum(&["--data-dir", "/nowhere", "snapshot", "restore", "/nowhere.db"]);
    let error = text(&output.stderr);
    assert!(error.contains("snapshot restore needs a backup file"), "{error}");
}

/// Runs a command line that cannot be understood, and returns the error.
fn refusal(line: &str) -> String {
    let output = kvorum(&line.split(' ').collect::<Vec<_>>());
    let error = text(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{line}: {error}");
    error
}

#[test]
fn a_mistyped_argument_of_a_subcommand_is_named_with_the_intended_one() {
    let mut slips = vec![
        ("snapshot lst file:///none", "lst", "list"),
        ("snapshot status none -w yaml", "yaml", "json"),
        ("snapshot restore none --data-dri d", "--data-dri", "--data-dir"),
        ("dev --member 3", "--member", "--members"),
        ("dev --members 3x", "3x", "--members"),
        ("forget forse none", "forse", "force"),
        ("wal verfy none", "verfy", "verify"),
        ("migrate --form none", "--form", "--from"),
        ("migrate --from none stray", "stray", "unexpected argument"),
    ];
    if cfg!(feature = "backup") {
        slips.push(("location check file:///none --for witnes", "witnes", "witness"));
        slips.push(("witness shwo file:///none", "shwo", "show"));
    }
    for (line, mistyped, intended) in slips {
        let error = refusal(line);
        let first_line = error.lines().next().unwrap_or_default();
        assert!(first_line.contains(&format!("'{mistyped}'")), "{line}: {error}");
        assert!(error.contains(intended), "{line}: {error}");
    }
}

/// Regression: the error suggested `--config-file`, which only a member has.
#[test]
fn a_flag_is_suggested_only_where_it_is_accepted() {
    for command in ["snapshot restore none", "migrate --from none"] {
        let error = refusal(&format!("{command} --config-fil none"));
        assert!(error.contains("--config-fil") && !error.contains("--config-file"), "{error}");
    }
}

#[test]
fn a_slip_with_a_secret_is_refused_without_showing_it() {
    for line in [
        "migrate --from none --user root SESAME",
        "migrate --from http://127.0.0.1:1 -user root SESAME",
        "migrate --from none --usr=root:SESAME",
        "migrate --from none --auth-token=SESAME",
        "migrate back --from none --to none root:SESAME",
        "replace-etcd --user=root SESAME",
        "replace-etcd --password SESAME",
        "snapshot list file:///none AGE-SECRET-KEY-1SESAME",
        "snapshot list file:///none s3://key:SESAME@bucket",
    ] {
        let error = refusal(line);
        assert!(!error.contains("SESAME"), "{line}: {error}");
    }
}

/// Writes a log of ten entries to a directory.
fn log(dir: &Path) {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new());
    let options = Options { segment_bytes: 64 << 10, ..Options::default() };
    let mut wal = kvorum_wal::open(disk, dir, ClusterId(9), MemberId(1), options).unwrap();
    for index in 0..10 {
        let payload = vec![b'x'; 100].into();
        let entry = LogEntry { position: Position::new(1, index), kind: 1, payload };
        wal.log.append(vec![entry], Box::new(|written| written.unwrap()));
        wal.writer.step().unwrap();
    }
}

#[test]
fn a_log_can_be_printed_and_checked() {
    let dir = tempfile::tempdir().unwrap();
    let wal = dir.path().join("member").join("wal");
    log(&wal);
    let wal_text = wal.display().to_string();

    let dump = kvorum(&["wal", "dump", &wal_text]);
    assert!(dump.status.success(), "{}", text(&dump.stderr));
    assert_eq!(text(&dump.stdout).matches(" entry ").count(), 10, "{}", text(&dump.stdout));
    let verify = kvorum(&["wal", "verify", &wal_text]);
    assert!(verify.status.success(), "{}", text(&verify.stderr));
    let said = text(&verify.stdout);
    assert!(said.contains("entries      10\n") && said.contains("last         1.9\n"), "{said}");
    let of_member = kvorum(&["wal", "verify", &dir.path().display().to_string()]);
    assert_eq!(text(&of_member.stdout), said, "the data directory of the member does as well");

    // Corrupts a byte in a batch that later batches prove to have been synced.
    let segment = std::fs::read_dir(&wal).unwrap().map(|entry| entry.unwrap().path());
    let segment = segment.filter(|path| path.extension().is_some_and(|end| end == "wal")).min();
    let segment = segment.expect("there is a segment");
    let mut bytes = std::fs::read(&segment).unwrap();
    let payload = bytes.windows(50).position(|window| window == [b'x'; 50]).unwrap();
    bytes[payload] = b'y';
    std::fs::write(&segment, bytes).unwrap();
    let verify = kvorum(&["wal", "verify", &wal_text]);
    assert_eq!(verify.status.code(), Some(1));
    let said = text(&verify.stderr);
    assert!(said.contains("segment") && said.contains("offset"), "{said}");
}
