//! Makes text that clients choose safe for logs.

use std::fmt::Write;

/// Maximum length of a name in a log. The rest is cut off.
const NAME_CHARS_MAX: usize = 256;

/// The beginning of a name that is too long for a log.
pub(crate) fn cut(name: &str) -> &str {
    let end = name.char_indices().nth(NAME_CHARS_MAX).map_or(name.len(), |(end, _)| end);
    name.split_at(end).0
}

/// The name of a user who does not exist, without what follows a colon: the client may have sent `NAME:PASSWORD` as the name.
pub(crate) fn unknown_user(name: &str) -> &str {
    name.split_once(':').map_or(name, |(user, _)| user)
}

/// A name for the member's log: cut, and with `\u001b` and the like for characters that [`is_unsafe`] lists.
pub(crate) fn name(name: &str) -> String {
    let mut printable = String::new();
    escape(cut(name), &mut printable);
    printable
}

/// Appends `text` with its unsafe characters escaped. Inside a JSON string, that does not change the value.
pub(crate) fn escape(text: &str, into: &mut String) {
    for character in text.chars() {
        if is_unsafe(character) {
            // Writing to a string cannot fail.
            let _ = write!(into, "\\u{:04x}", u32::from(character));
        } else {
            into.push(character);
        }
    }
}

/// True for characters that control a terminal, break a line, or change the direction of the text after them.
fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_cut_and_escaped_and_other_scripts_stay() {
        assert_eq!(name("a\u{1b}[2J\n\u{85}\u{202e}toor"), r"a\u001b[2J\u000a\u0085\u202etoor");
        assert_eq!(name("Zo\u{eb} \u{5d3}\u{5df}"), "Zo\u{eb} \u{5d3}\u{5df}");
        assert_eq!(name(&"\u{e9}".repeat(100_000)), "\u{e9}".repeat(NAME_CHARS_MAX));
    }
}
