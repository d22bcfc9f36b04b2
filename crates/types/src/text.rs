//! The text of a file, however an editor or a shell has saved it.

use std::io;

use encoding_rs::UTF_8;

/// The error for bytes that are not text. It quotes none of them, because the file may hold a secret.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("line {line} is not in UTF-8: save the file in UTF-8")]
pub struct BadEncoding {
    /// The first line that cannot be decoded, from 1.
    pub line: usize,
}

impl From<BadEncoding> for io::Error {
    fn from(error: BadEncoding) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which is what Windows PowerShell writes for `command > file`. The mark is
/// dropped. Invalid bytes are an error, because replacing them would turn different passwords into the same one.
pub fn decode_text(bytes: &[u8]) -> Result<String, BadEncoding> {
    let (text, _, has_replacements) = UTF_8.decode(bytes);
    if has_replacements {
        let valid = text.chars().take_while(|character| *character != char::REPLACEMENT_CHARACTER);
        return Err(BadEncoding { line: 1 + valid.filter(|character| *character == '\n').count() });
    }
    Ok(text.into_owned())
}

/// Like [`decode_text`], but invalid bytes become U+FFFD. It is for files whose comments may be in any encoding, and whose
/// parser refuses that character in a key.
pub fn decode_commented_text(bytes: &[u8]) -> String {
    UTF_8.decode(bytes).0.into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_gives_the_same_text() {
        for saved in [&b"a\n"[..], b"\xef\xbb\xbfa\n", b"\xff\xfea\0\n\0", b"\xfe\xff\0a\0\n"] {
            assert_eq!(decode_text(saved).as_deref(), Ok("a\n"), "{saved:?}");
        }
    }

    #[test]
    fn invalid_bytes_are_refused_with_their_line() {
        let latin1 = b"a\np\xe4ss\n";
        let half_a_unit = b"\xff\xfea\0\n\0b";
        let lone_surrogate = b"\xfe\xff\0a\0\n\xd8\0\0\n";
        for saved in [&latin1[..], half_a_unit, lone_surrogate] {
            assert_eq!(decode_text(saved), Err(BadEncoding { line: 2 }), "{saved:?}");
        }
    }
}
