//! A rule for the manual: its `cargo install` commands install both programs.

use toml::Value;

use crate::Finding;
use crate::manifests::Manifest;

/// The page with the commands.
pub const PAGE: &str = "docs/start/install.md";

const COMMAND: &str = "cargo install --locked --path ";

/// Checks the rule of this module.
pub fn check(page: &str, manifests: &[Manifest]) -> Vec<Finding> {
    let folders: Vec<&str> = page.lines().filter_map(|line| line.strip_prefix(COMMAND)).collect();
    let named = manifests.iter().filter(|manifest| folders.contains(&manifest.folder.as_str()));
    let installed: Vec<&str> = named.flat_map(default_programs).collect();
    let missing = ["kvorum", "kvorumctl"].into_iter().filter(|name| !installed.contains(name));
    missing.map(|name| Finding::new(PAGE, 0, format!("no command installs {name}"))).collect()
}

/// The programs that a package builds with its default features.
fn default_programs(manifest: &Manifest) -> impl Iterator<Item = &str> {
    let defaults = items(manifest.table.get("features").and_then(|table| table.get("default")));
    let is_built = move |program: &&Value| {
        items(program.get("required-features")).iter().all(|feature| defaults.contains(feature))
    };
    let programs = items(manifest.table.get("bin")).iter().filter(is_built);
    programs.filter_map(|program| program.get("name")?.as_str())
}

fn items(array: Option<&Value>) -> &[Value] {
    array.and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

#[test]
fn a_command_that_installs_no_program_is_found() {
    let manifests = [
        ("server/Cargo.toml", "[[bin]]\nname = 'kvorum'"),
        ("client/Cargo.toml", "[[bin]]\nname = 'kvorumctl'\nrequired-features = ['cli']"),
        ("client/ctl/Cargo.toml", "[[bin]]\nname = 'kvorumctl'"),
    ]
    .map(|(path, text)| Manifest::parse(path, text).expect("the sample is a manifest"));
    let count = |folder| check(&format!("{COMMAND}server\n{COMMAND}{folder}\n"), &manifests).len();
    assert_eq!([count("client/ctl"), count("client"), count("missing")], [0, 1, 1]);
}
