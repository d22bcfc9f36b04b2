//! The text of `--help`.

use std::fmt::Write;

use super::table::{FLAGS, Group, Kind};

const USAGE: &str = "\
Usage:

  kvorum [flags]
    Start a member.

  kvorum dev [--members N] [--address IP:PORT] [--tls] [--autopilot] [--backups] [--witness]
    Start a throw-away cluster in this process.

  kvorum dev kill|start|wipe MEMBER
    Crash, restart or wipe a member of that cluster, to see what the others do.

  kvorum inspect DATA_DIR
    Print the ids and the state of a stopped member, and what its next start will do.

  kvorum forget FACT DATA_DIR
    Make a stopped member forget a fact that it has recorded, such as its removal by a forced member.

  kvorum wal dump|verify DIR
    Print or verify the write-ahead log of a stopped member.

  kvorum snapshot status|restore FILE
    Inspect a backup, or restore a member of a new cluster from it.

  kvorum snapshot drill FILE
    Prove that a backup can be restored, with a temporary member.

  kvorum snapshot list|restore|drill|prune URL
    The same for a backup location; list its states, or remove the backups of earlier clusters.

  kvorum snapshot salvage DATA_DIR FILE
    Write a backup of what is left of a member that does not start.

  kvorum location check URL
    Test whether a folder or a bucket works for backups and for a witness.

  kvorum witness show|retire URL
    Print the witnesses in a location, or retire one before a cluster is forced or restored.

  kvorum migrate --from DIR|FILE|URL --data-dir NEW
    Convert the data of an etcd: a data directory, or a backup. Or migrate a running etcd live, and take over from it:
    see kvorum migrate --help.

  kvorum replace-etcd [back]
    Replace the etcd service of this host by kvorum's, with its settings and its data. Or go back to etcd.

  kvorum --version
    Show the version.

  kvorum -h | --help | help [COMMAND]
    Show this help, or that of a command.

A flag is given as --flag value or --flag=value. If it is missing, the environment variable KVORUM_FLAG is read, then
ETCD_FLAG (upper case, underscores for dashes). If the sources of a flag differ, the member does not start.
With a configuration file, flags and variables are ignored, except for those that are not in etcd.
Sizes take units as in 500MB, 2Gi or 8GiB, and times as in 100ms, 1h30m or 7d.
";

const GROUPS: [(Group, &str); 14] = [
    (Group::Member, "Member"),
    (Group::Clustering, "Clustering"),
    (Group::Limits, "Limits"),
    (Group::Watches, "Watches"),
    (Group::Leases, "Leases"),
    (Group::Compaction, "Compaction"),
    (Group::Checks, "Checks"),
    (Group::Backups, "Backups"),
    (Group::Memory, "Memory"),
    (Group::Security, "Security"),
    (Group::Monitoring, "Monitoring"),
    (Group::Logging, "Logging"),
    (Group::Unsafe, "Unsafe"),
    (Group::Other, "Other"),
];

pub(crate) fn serve_text() -> String {
    let mut text = USAGE.to_owned();
    for (group, heading) in GROUPS {
        // Writing to a string cannot fail.
        let _ = write!(text, "\n{heading}:\n");
        for flag in FLAGS.iter().filter(|flag| flag.group == group) {
            let _ = match flag.kind {
                Kind::Switch if flag.default == "false" => writeln!(text, "  --{}", flag.name),
                _ => writeln!(text, "  --{} '{}'", flag.name, flag.default),
            };
            let _ = writeln!(text, "    {}", flag.help);
        }
    }
    text
}
