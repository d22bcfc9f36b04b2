//! The name that the executable was called by. Images and packages have links to it under the names of etcd's programs.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use super::version;

/// A program that the executable stands in for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Program {
    /// `kvorum`, and any name that is not listed here.
    Kvorum,
    /// The server `etcd`.
    Etcd,
    /// `etcdutl`, which works on files.
    Etcdutl,
}

impl Program {
    /// The program that this process was started as.
    pub fn of_process() -> Program {
        Program::called(&std::env::args_os().next().unwrap_or_default())
    }

    /// The program with this name, which may be a path.
    fn called(name: &OsStr) -> Program {
        match Path::new(name).file_name().and_then(OsStr::to_str) {
            Some("etcd") => Program::Etcd,
            Some("etcdutl") => Program::Etcdutl,
            _ => Program::Kvorum,
        }
    }

    /// The data directory of a member without `--data-dir`. A member that is started as `etcd` finds the data of an etcd
    /// there, and refuses or converts it, where it would otherwise begin an empty cluster beside it.
    pub(super) fn data_dir(self, name: &str, exists: impl Fn(&Path) -> bool) -> PathBuf {
        let [own, etcds] =
            ["kvorum", "etcd"].map(|ending| PathBuf::from(format!("{name}.{ending}")));
        match self {
            Program::Kvorum => own,
            // Version 0.1.0 had one name for both.
            Program::Etcd if exists(&own) && !exists(&etcds) => own,
            Program::Etcd | Program::Etcdutl => etcds,
        }
    }

    /// The output of `--version`. Scripts read the first line.
    pub(crate) fn version(self) -> String {
        match self {
            Program::Kvorum => version::text(),
            Program::Etcd => version::text_for_etcd(),
            Program::Etcdutl => version::text_for_etcdutl(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_link_decides() {
        let called = |name: &str| Program::called(OsStr::new(name));
        assert_eq!(called("/usr/local/bin/etcd"), Program::Etcd);
        assert_eq!(called("etcdutl"), Program::Etcdutl);
        for name in ["kvorum", "./kvorum", "etcd-3.5", "/srv/etcd/kvorum", ""] {
            assert_eq!(called(name), Program::Kvorum, "{name}");
        }
    }

    #[test]
    fn a_member_started_as_etcd_looks_for_data_where_etcd_does() {
        let data_dir = |program: Program, existing: &[&str]| {
            let found =
                program.data_dir("a", |path| existing.iter().any(|one| path == Path::new(one)));
            found.display().to_string()
        };
        assert_eq!(data_dir(Program::Kvorum, &["a.etcd"]), "a.kvorum");
        for existing in [&[][..], &["a.etcd"], &["a.etcd", "a.kvorum"]] {
            assert_eq!(data_dir(Program::Etcd, existing), "a.etcd", "{existing:?}");
        }
        assert_eq!(data_dir(Program::Etcd, &["a.kvorum"]), "a.kvorum");
        assert_eq!(data_dir(Program::Etcdutl, &["a.kvorum"]), "a.etcd");
    }

    #[test]
    fn scripts_find_the_version_in_the_first_line() {
        let first = |program: Program| program.version().lines().next().unwrap().to_owned();
        let etcd = version::VERSIONS.server;
        assert_eq!(first(Program::Kvorum), format!("kvorum Version: {}", version::VERSIONS.kvorum));
        assert_eq!(first(Program::Etcd), format!("etcd Version: {etcd}"));
        assert_eq!(first(Program::Etcdutl), format!("etcdutl version: {etcd}"));
    }
}
