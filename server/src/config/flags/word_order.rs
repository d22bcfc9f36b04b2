//! The order of a tool's command line. As in etcd's tools, flags may stand before, between and behind the words that name
//! the command.

use super::ignored::Arity;
use super::table::{Kind, find, find_unsupported};

/// Flags of the tools that take no value.
const SWITCHES: [&str; 4] = ["h", "help", "mark-compacted", "skip-hash-check"];

/// Moves the name of the command to the front: one word, or two for `snapshot`. The other words keep their order.
pub(crate) fn command_first(words: Vec<String>) -> Vec<String> {
    let mut command = Vec::new();
    let mut rest = Vec::new();
    let mut words = words.into_iter();
    while command.is_empty() || command == ["snapshot"] {
        let Some(word) = words.next() else { break };
        if !word.starts_with('-') {
            command.push(word);
            continue;
        }
        let value = if takes_next_word(&word) { words.next() } else { None };
        rest.push(word);
        rest.extend(value);
    }
    command.into_iter().chain(rest).chain(words).collect()
}

fn takes_next_word(flag: &str) -> bool {
    let name = flag.trim_start_matches('-');
    let is_switch = SWITCHES.contains(&name)
        || find(name).is_some_and(|flag| flag.kind == Kind::Switch)
        || find_unsupported(name) == Some(Arity::Switch);
    !is_switch && !name.contains('=')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_is_found_among_flags_and_their_values() {
        for (line, wanted) in [
            ("--data-dir d snapshot restore f", "snapshot restore --data-dir d f"),
            ("snapshot --name restore restore f", "snapshot restore --name restore f"),
            (
                "--skip-hash-check snapshot --name=a restore f",
                "snapshot restore --skip-hash-check --name=a f",
            ),
            ("--force migrate --data-dir d", "migrate --force --data-dir d"),
            ("--auto-tls --name snapshot", "--auto-tls --name snapshot"),
            ("snapshot --name", "snapshot --name"),
        ] {
            let words = line.split(' ').map(str::to_owned).collect();
            assert_eq!(command_first(words).join(" "), wanted);
        }
    }
}
