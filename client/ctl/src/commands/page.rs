//! Pages of help: with the longer description of a command where there is one, as wide as the terminal, and with the name
//! that the program was called by.
//!
//! Clap itself would print the longer descriptions only with an empty line after each flag, and in lines of any length.

use clap::{Arg, ArgAction, Command};
use console::Term;

use crate::program::Program;

/// Widest line of a page, and the width if there is no terminal.
const WIDTH_MAX: usize = 100;

/// The page of a command with a longer description, which is in place of the short one.
const WITH_DESCRIPTION: &str = "{before-help}{usage-heading} {usage}\n\n{all-args}";

/// Makes a command and those below it print their help in the form of a page.
pub fn with_pages(root: Command) -> Command {
    let help = Arg::new("help").short('h').long("help").action(ArgAction::HelpShort);
    let help = help.help("Print help").global(true);
    with_descriptions(root).disable_help_flag(true).arg(help)
}

/// Puts the longer descriptions where the short form of help has them. The depth is that of the program's commands.
fn with_descriptions(command: Command) -> Command {
    let command = command.mut_subcommands(with_descriptions);
    match command.get_long_about().cloned() {
        Some(description) => command.before_help(description).help_template(WITH_DESCRIPTION),
        None => command,
    }
}

/// Finishes a text of help, which says `kvorumctl`, for the terminal at standard output.
pub fn finished(help: &str) -> String {
    let width = Term::stdout().size_checked().map_or(WIDTH_MAX, |(_, width)| width.into());
    wrapped(&named(help, Program::of_process()), width.min(WIDTH_MAX))
}

fn named(help: &str, program: Program) -> String {
    help.replace(Program::Kvorumctl.name(), program.name())
}

fn wrapped(text: &str, width: usize) -> String {
    text.lines().flat_map(|line| broken(line, width)).map(|line| line + "\n").collect()
}

/// Breaks a line that is too long between words. The parts after the first are indented like the last column of the line:
/// a flag and its description are separated by two spaces or more.
fn broken(line: &str, width: usize) -> Vec<String> {
    let start = line.len() - line.trim_start().len();
    let column = line[start..].rfind("  ").map_or(start, |gap| start + gap + 2);
    let mut parts = Vec::new();
    let mut rest = line.to_owned();
    while rest.len() > width {
        let end = rest.get(..=width).and_then(|part| part.rfind(' '));
        let Some(end) = end.filter(|end| *end > column) else { break };
        let next = format!("{}{}", " ".repeat(column), &rest[end + 1..]);
        rest.truncate(end);
        parts.push(std::mem::replace(&mut rest, next));
    }
    parts.push(rest);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_names_the_program_as_it_was_called() {
        let help = "Usage: kvorumctl get <key>, for kvorum";
        assert_eq!(named(help, Program::Kvorumctl), help);
        assert_eq!(named(help, Program::Etcdctl), "Usage: etcdctl get <key>, for kvorum");
    }

    #[test]
    fn long_lines_are_broken_between_words_below_their_last_column() {
        let page = "one two three four\n\n  --flag  one two three\n  a-word-that-is-longer\n";
        let expected = "one two three\nfour\n\n  --flag  one\n          two\n          three\n  a-word-that-is-longer\n";
        assert_eq!(wrapped(page, 13), expected);
        assert_eq!(wrapped(page, 100), page);
    }
}
