//! A rule for the sources of the services: data is reached with a permit only.
//!
//! Types see to that, as long as no service is handed the member itself.

use std::fs;
use std::path::{Path, PathBuf};

/// The types that lead to data without a permit, each with the only files outside this folder that may name it.
const UNGUARDED: [(&str, &[&str]); 4] = [
    ("CoreMember", &["grpc/services/watch/worker.rs"]),
    ("Hub", &["grpc/services/watch/worker.rs"]),
    ("MachineReader", &[]),
    ("Components", &[]),
];

fn sources(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

#[test]
fn no_service_is_handed_the_member_itself() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/api");
    let mut files = Vec::new();
    for folder in ["grpc", "http"] {
        sources(&root.join(folder), &mut files);
    }
    let names = |file: &PathBuf| file.strip_prefix(&root).unwrap().to_str().unwrap().to_owned();
    let names: Vec<String> = files.iter().map(names).collect();
    let outside = names.iter().filter(|name| !name.starts_with("grpc/context/"));
    assert!(outside.clone().count() > 60 && names.iter().any(|name| name == "http/checks.rs"));
    for name in outside {
        let text = fs::read_to_string(root.join(name)).unwrap();
        let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
        let words = code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_'));
        for word in words {
            let guarded = UNGUARDED.iter().find(|(unguarded, _)| *unguarded == word);
            let may = guarded.is_none_or(|(_, files)| files.contains(&name.as_str()));
            assert!(may, "{name} names {word}: use a permit, see context/mod.rs");
        }
    }
}
