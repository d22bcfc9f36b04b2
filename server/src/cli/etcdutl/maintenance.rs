//! Work on data directories that an etcd needs and a kvorum does not.

use std::path::Path;

use kvorum_disk::{Disk, RealDisk};
use kvorum_etcd_data::database_in;

/// Every data directory of a kvorum has one of these; those of versions 0.1.0 and 0.2.0 have the last.
const OWN_FILES: [&str; 2] = ["member/state", "member/checkpoint"];

/// Checks that the directory holds the data of a kvorum.
pub(super) fn check(data_dir: &Path) -> Result<(), String> {
    let disk = RealDisk::new();
    let dir = data_dir.display();
    let failed = |error: std::io::Error| format!("{dir}: {error}");
    for file in OWN_FILES {
        if disk.exists(&data_dir.join(file)).map_err(failed)? {
            return Ok(());
        }
    }
    match database_in(&disk, data_dir).map_err(failed)? {
        Some(_) => Err(format!(
            "{dir} holds the data of an etcd: use the etcdutl of that etcd, or convert it with `kvorum migrate --from \
             {dir} --data-dir NEW`"
        )),
        None => Err(format!("{dir} is no data directory")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_data_of_a_kvorum_needs_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let make = |name: &str, file: &str| {
            let path = dir.path().join(name).join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
            check(&dir.path().join(name))
        };
        assert_eq!(make("kvorum", OWN_FILES[0]), Ok(()));
        assert_eq!(make("released", OWN_FILES[1]), Ok(()));
        assert!(make("etcd", "member/snap/db").unwrap_err().contains("data of an etcd"));
        assert!(make("other", "file").unwrap_err().ends_with("is no data directory"));
        assert!(check(&dir.path().join("missing")).is_err());
    }
}
