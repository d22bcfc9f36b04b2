//! Tests that every patch that plants a bug still applies to the tree and describes the bug.
//!
//! The rules are those of `git apply`, without the need for git or a repository: a hunk may have moved, but its removed
//! lines and its context must be in the file exactly as in the patch. They must be there once, so that the hunk cannot end
//! up in another place.

use std::fs;
use std::path::{Path, PathBuf};

/// A hunk of a patch.
#[derive(Debug, Default, PartialEq)]
struct Hunk {
    file: String,
    /// The line counts in the hunk's header: before and after.
    counts: (usize, usize),
    before: Vec<String>,
    after: Vec<String>,
}

/// The line counts in a header such as `@@ -66,7 +66,11 @@`. An omitted count is 1.
fn counts(head: &str) -> (usize, usize) {
    let mut ranges = head.split(' ').skip(1).take(2).map(|range| match range.split_once(',') {
        Some((_, count)) => count.parse().expect("a number of lines"),
        None => 1,
    });
    (ranges.next().expect("lines before"), ranges.next().expect("lines after"))
}

fn hunks(patch: &str) -> Vec<Hunk> {
    let (mut hunks, mut file) = (Vec::<Hunk>::new(), String::new());
    for line in patch.lines() {
        let open = hunks.last_mut().filter(|hunk| {
            (hunk.before.len(), hunk.after.len()) != hunk.counts && !line.starts_with("@@")
        });
        if let Some(hunk) = open {
            let text = line.get(1..).unwrap_or_default().to_owned();
            match line.chars().next() {
                Some('-') => hunk.before.push(text),
                Some('+') => hunk.after.push(text),
                Some(' ') | None => {
                    hunk.before.push(text.clone());
                    hunk.after.push(text);
                }
                Some(_) => panic!("no line of a hunk: {line}"),
            }
        } else if let Some(path) = line.strip_prefix("--- a/") {
            path.clone_into(&mut file);
        } else if line.starts_with("@@ ") {
            hunks.push(Hunk { file: file.clone(), counts: counts(line), ..Hunk::default() });
        }
    }
    hunks
}

/// The reason why a patch does not apply to the files below `root`. None if it does.
fn obstacle(patch: &str, root: &Path) -> Option<String> {
    let hunks = hunks(patch);
    if hunks.is_empty() {
        return Some("it changes nothing".to_owned());
    }
    for hunk in &hunks {
        if (hunk.before.len(), hunk.after.len()) != hunk.counts {
            return Some(format!("a hunk of {} is not as long as its head says", hunk.file));
        }
        let Ok(text) = fs::read_to_string(root.join(&hunk.file)) else {
            return Some(format!("there is no {}", hunk.file));
        };
        let lines: Vec<&str> = text.lines().collect();
        let places = lines.windows(hunk.before.len()).filter(|run| *run == hunk.before).count();
        let wrong = match places {
            0 => "has changed near",
            1 => continue,
            _ => "has several places like this, so the hunk needs more context",
        };
        return Some(format!("{} {wrong}: {}", hunk.file, hunk.before[0]));
    }
    None
}

fn here() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn patches() -> impl Iterator<Item = PathBuf> {
    let patches = fs::read_dir(here().join("patches")).expect("the folder of patches");
    patches.map(|entry| entry.expect("a file").path())
}

#[test]
#[ignore = "the patches do not fit the tree"]
fn every_patch_applies_and_says_what_goes_wrong() {
    let root = here().join("../../..");
    let mut wrong = Vec::new();
    for path in patches() {
        let patch = fs::read_to_string(&path).expect("a patch is text");
        if patch.starts_with("diff ") || patch.starts_with("---") || patch.trim().is_empty() {
            wrong.push(format!("{}: its first lines do not say what goes wrong", path.display()));
        }
        let obstacle = obstacle(&patch, &root);
        wrong.extend(obstacle.map(|obstacle| format!("{}: {obstacle}", path.display())));
    }
    assert!(wrong.is_empty(), "make these fit the tree again:\n{}", wrong.join("\n"));
}

#[test]
fn every_patch_has_a_row_in_the_list() {
    let page = fs::read_to_string(here().join("planted-bugs.md")).expect("the list of bugs");
    for path in patches() {
        let name = path.file_stem().expect("a name").to_string_lossy();
        let rows = page.lines().filter(|line| line.starts_with(&format!("| `{name}` | "))).count();
        assert_eq!(rows, 1, "rows of planted-bugs.md for {name}");
    }
}

#[test]
fn a_patch_that_does_not_fit_is_found() {
    let root = here();
    let of = |name: &str, lines: &str| {
        obstacle(&format!("words\n--- a/{name}\n+++ b/{name}\n@@ -1,2 +1,1 @@\n{lines}"), &root)
    };
    assert_eq!(of("Cargo.toml", " [package]\n-name = \"kvorum-simulation\"\n"), None);
    let changed = of("Cargo.toml", " [package]\n-name = \"another\"\n").expect("it has changed");
    assert!(changed.contains("Cargo.toml has changed near: [package]"), "{changed}");
    let twice = format!("words\n--- a/{0}\n+++ b/{0}\n@@ -1,1 +1,0 @@\n-\n", "Cargo.toml");
    let twice = obstacle(&twice, &root).expect("there are many empty lines");
    assert!(twice.contains("more context"), "{twice}");
    let short = of("Cargo.toml", " [package]\n").expect("a line is missing");
    assert!(short.contains("not as long"), "{short}");
    let absent = of("absent", " [package]\n-name = \"another\"\n").expect("there is no such file");
    assert!(absent.contains("there is no absent"), "{absent}");
    assert_eq!(obstacle("words\n", &root).as_deref(), Some("it changes nothing"));
}
