//! The name that the program was called by, and the program `kvorum` beside it, which works on files.

use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::failure::{Failure, Result};
use crate::go::errno;

/// The program that stands beside this one.
const SERVER: &str = "kvorum";

/// A program that this one stands in for, if a link has its name.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Program {
    Kvorumctl,
    Etcdctl,
    Etcdutl,
}

impl Program {
    /// The program that this process was started as.
    pub fn of_process() -> Program {
        Program::called(&std::env::args_os().next().unwrap_or_default())
    }

    fn called(name: &OsStr) -> Program {
        match Path::new(name).file_name().and_then(OsStr::to_str) {
            Some("etcdctl") => Program::Etcdctl,
            Some("etcdutl") => Program::Etcdutl,
            _ => Program::Kvorumctl,
        }
    }

    /// The program's name.
    pub fn name(self) -> &'static str {
        match self {
            Program::Kvorumctl => "kvorumctl",
            Program::Etcdctl => "etcdctl",
            Program::Etcdutl => "etcdutl",
        }
    }
}

/// Replaces this process by `kvorum`, which then is called `name`. Returns only if that fails.
pub fn become_server(name: &str, arguments: impl IntoIterator<Item = OsString>) -> Result {
    Err(not_started(&server().arg0(name).args(arguments).exec()))
}

/// A command that runs `kvorum`.
pub fn server() -> Command {
    Command::new(server_path())
}

/// The file of this program. macOS reports the link by which it was started, so links are resolved.
fn own_path() -> PathBuf {
    let reported = std::env::current_exe().unwrap_or_default();
    reported.canonicalize().unwrap_or(reported)
}

fn server_path() -> PathBuf {
    let beside = own_path().with_file_name(SERVER);
    // Without a slash, the system looks for it in PATH.
    if beside.is_file() { beside } else { PathBuf::from(SERVER) }
}

/// The failure after `kvorum` could not be started.
pub fn not_started(error: &std::io::Error) -> Failure {
    let own = own_path();
    let path = server_path();
    let text = match error.kind() {
        ErrorKind::NotFound => format!(
            "this command needs the program {SERVER}, which is neither in {} nor in PATH",
            own.parent().unwrap_or(&own).display()
        ),
        _ => format!("cannot run the program {}: {}", path.display(), errno::text(error)),
    };
    Failure::error(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_link_decides() {
        for (name, wanted) in [
            ("/usr/bin/etcdctl", Program::Etcdctl),
            ("etcdutl", Program::Etcdutl),
            ("kvorumctl", Program::Kvorumctl),
            ("/srv/etcdctl/kvorumctl", Program::Kvorumctl),
            ("", Program::Kvorumctl),
        ] {
            assert_eq!(Program::called(OsStr::new(name)), wanted, "{name}");
        }
    }
}
