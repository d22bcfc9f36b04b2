//! Checks of the files that a user names: an error says which one, what it is, and what was wanted.
//!
//! The texts of the system say neither. They also come late: a backup would be received whole before its file turns out to
//! be a directory.

use std::fs::{File, metadata};
use std::io::{Error, ErrorKind};
use std::path::Path;

use kvorum_client::TlsConfig;

use crate::go::errno;

/// Checks that a file can be read. `wanted` begins the error: `--cacert must name a file with certificates`. A pipe is not
/// opened, since its content can be read only once.
pub fn check_readable(path: &Path, wanted: &str) -> Result<(), String> {
    let found = match metadata(path) {
        Ok(found) if found.is_dir() => Err("is a directory".to_owned()),
        Ok(found) if found.is_file() => File::open(path).map(drop).map_err(|error| reason(&error)),
        Ok(_) => Ok(()),
        Err(error) => Err(reason(&error)),
    };
    found.map_err(|reason| refusal(path, wanted, &reason))
}

/// Opens a file that is read more than once, so it cannot be a pipe. `wanted` begins the error.
pub fn open(path: &Path, wanted: &str) -> Result<File, String> {
    check_readable(path, wanted)?;
    if !path.is_file() {
        return Err(refusal(path, wanted, "is a pipe or a device"));
    }
    File::open(path).map_err(|error| refusal(path, wanted, &reason(&error)))
}

/// Checks that a complete file can take the place of what is at a path: of a file, or of nothing.
pub fn check_replaceable(path: &Path, wanted: &str) -> Result<(), String> {
    let reason = match metadata(path) {
        _ if path.as_os_str().is_empty() => "",
        Ok(found) if found.is_dir() => "is a directory",
        Ok(found) if !found.is_file() => "is a pipe or a device",
        _ => return Ok(()),
    };
    Err(refusal(path, wanted, reason))
}

/// Checks that a path can be written to: to a file, a pipe or a device, or to a new file in a directory that exists.
pub fn check_writable(path: &Path, wanted: &str) -> Result<(), String> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    match parent {
        _ if path.is_dir() => Err(refusal(path, wanted, "is a directory")),
        Some(parent) if !parent.is_dir() => Err(refusal(parent, wanted, "is no directory")),
        _ if path.as_os_str().is_empty() => Err(refusal(path, wanted, "")),
        _ => Ok(()),
    }
}

/// Checks the files of certificates and keys. `flag` is the beginning of their flags, such as `--` or `--dest-`.
pub fn check_certificates(tls: &TlsConfig, flag: &str) -> Result<(), String> {
    let (certificate, key) = tls.certificate.as_ref().map(|(file, key)| (file, key)).unzip();
    let files = [
        ("cacert", tls.ca_file.as_ref(), "CA certificates"),
        ("cert", certificate, "a certificate"),
        ("key", key, "the key of the certificate"),
    ];
    files.into_iter().try_for_each(|(name, path, content)| match path {
        Some(path) => {
            check_readable(path, &format!("{flag}{name} must name a file with {content} in PEM"))
        }
        None => Ok(()),
    })
}

fn refusal(path: &Path, wanted: &str, reason: &str) -> String {
    match path.as_os_str().is_empty() {
        true => format!("{wanted}, but the name is empty"),
        false => format!("{wanted}, but {} {reason}", path.display()),
    }
}

fn reason(error: &Error) -> String {
    match error.kind() {
        ErrorKind::NotFound => "does not exist".to_owned(),
        _ => format!("cannot be read: {}", errno::text(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_the_path_its_kind_and_what_is_wanted() {
        let dir = std::env::temp_dir().join(format!("kvorumctl-paths-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let (file, missing) = (dir.join("file"), dir.join("missing"));
        let below = file.join("below");
        std::fs::write(&file, "text").unwrap();
        let shown = dir.display();
        let paths = [file.as_path(), &dir, &missing, &below, Path::new("")];
        let checked = paths.map(|path| check_readable(path, "--since must name a backup"));
        let device = Path::new("/dev/null");
        let others = [check_readable(device, "a"), open(device, "a file is needed").map(drop)];
        std::fs::remove_dir_all(&dir).unwrap();
        let refused = |reason: String| Err(format!("--since must name a backup, but {reason}"));
        assert_eq!(
            checked,
            [
                Ok(()),
                refused(format!("{shown} is a directory")),
                refused(format!("{shown}/missing does not exist")),
                refused(format!("{shown}/file/below cannot be read: not a directory")),
                refused("the name is empty".into()),
            ]
        );
        let refused = "a file is needed, but /dev/null is a pipe or a device".to_owned();
        assert_eq!(others, [Ok(()), Err(refused)]);
    }

    #[test]
    fn a_place_for_a_file_is_checked_before_there_is_one() {
        let new = std::env::temp_dir().join(format!("kvorumctl-new-{}", std::process::id()));
        let [directory, device] = ["/", "/dev/null"].map(Path::new);
        let refused = |reason: &str| Err(format!("a file is needed, but {reason}"));
        let replaceable = |path: &Path| check_replaceable(path, "a file is needed");
        assert_eq!(replaceable(&new), Ok(()));
        assert_eq!(replaceable(directory), refused("/ is a directory"));
        assert_eq!(replaceable(device), refused("/dev/null is a pipe or a device"));
        assert_eq!(replaceable(Path::new("")), refused("the name is empty"));
        let writable = |path: &Path| check_writable(path, "a file is needed");
        assert_eq!((writable(&new), writable(device)), (Ok(()), Ok(())));
        assert_eq!(writable(directory), refused("/ is a directory"));
        assert_eq!(writable(Path::new("/none/file")), refused("/none is no directory"));
        assert_eq!(writable(Path::new("")), refused("the name is empty"));
    }

    #[test]
    fn certificates_are_named_by_their_flags() {
        let tls = TlsConfig { ca_file: Some("/".into()), ..TlsConfig::default() };
        let wanted = "--cacert must name a file with CA certificates in PEM, but / is a directory";
        assert_eq!(check_certificates(&tls, "--"), Err(wanted.into()));
        let pair = Some(("/dev/null".into(), "/none/key".into()));
        let tls = TlsConfig { certificate: pair, ..TlsConfig::default() };
        let refused = check_certificates(&tls, "--dest-").unwrap_err();
        assert!(refused.starts_with("--dest-key must name a file with the key of"), "{refused}");
        assert!(refused.ends_with("but /none/key does not exist"), "{refused}");
    }
}
