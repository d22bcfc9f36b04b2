//! The page on the configuration lists every flag.

use std::fs;
use std::path::Path;

use kvorum_server::config::{Command, read};

#[test]
fn the_page_has_every_flag() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/operate/configuration.md");
    let page = fs::read_to_string(path).expect("the page is there");
    let Command::Print(help) = read(["--help".into()], []).expect("it is a flag").command else {
        panic!("--help prints a text");
    };
    let flags = help.lines().filter_map(|line| line.strip_prefix("  --")?.split(' ').next());
    let flags: Vec<&str> = flags.collect();
    assert!(flags.len() > 100, "{help}");
    let missing: Vec<_> =
        flags.iter().filter(|flag| !page.contains(&format!("`--{flag}`"))).collect();
    assert!(missing.is_empty(), "docs/operate/configuration.md lacks {missing:?}");
}
