//! Standard output, with everything as text that a terminal might obey.
//!
//! A reader may close its pipe at any time, as `head` does. [`standard`] then drops the output, so that the command finishes
//! its work. [`stream`] fails, which ends a command that does nothing but print.

use std::io::{ErrorKind, IsTerminal, Result, Stderr, Stdout, Write, stderr, stdout};

use crate::go::quote::printable;

/// A destination for answers, which may hold keys, values and names of any bytes.
///
/// A file or a pipe gets them as they are. On a terminal, control characters and bytes that are no UTF-8 are written as
/// `\x1b`, so that a value can neither colour the screen nor type commands.
pub struct Output<W> {
    to: W,
    is_terminal: bool,
}

/// A writer that drops its bytes if the reader has closed the pipe. It passes other errors on.
pub struct IgnoreClosed<W>(W);

/// Standard output, which drops what is written to a closed pipe.
pub fn standard() -> Output<IgnoreClosed<Stdout>> {
    Output { is_terminal: stdout().is_terminal(), to: IgnoreClosed(stdout()) }
}

/// Standard output, which fails at a closed pipe.
pub fn stream() -> Output<Stdout> {
    Output { is_terminal: stdout().is_terminal(), to: stdout() }
}

/// Standard error, which drops what is written to a closed pipe.
pub fn standard_error() -> IgnoreClosed<Stderr> {
    IgnoreClosed(stderr())
}

impl<W: Write> Write for Output<W> {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        if !self.is_terminal {
            return self.to.write(bytes);
        }
        self.to.write_all(printable(bytes).as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> Result<()> {
        self.to.flush()
    }
}

impl<W: Write> Write for IgnoreClosed<W> {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        match self.0.write(bytes) {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(bytes.len()),
            written => written,
        }
    }

    fn flush(&mut self) -> Result<()> {
        match self.0.flush() {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
            flushed => flushed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(bytes: &[u8], is_terminal: bool) -> Vec<u8> {
        let mut output = Output { to: Vec::new(), is_terminal };
        output.write_all(bytes).unwrap();
        output.to
    }

    #[test]
    fn a_terminal_gets_text_and_a_pipe_gets_bytes() {
        let value = "\x1b]0;own\x07\r\0\u{202e}".as_bytes();
        let value = [value, b"\xe2\x82 \t\"a\\b\"\n", "Gr\u{fc}n".as_bytes()].concat();
        assert_eq!(written(&value, false), value);
        let formatted = "\\x1b]0;own\\a\\r\\x00\\u202e\\xe2\\x82 \t\"a\\b\"\nGr\u{fc}n";
        assert_eq!(String::from_utf8(written(&value, true)).unwrap(), formatted);
    }
}
