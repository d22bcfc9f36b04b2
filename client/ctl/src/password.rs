//! Passwords from the terminal or from standard input.
//!
//! Prompts go to standard error, so that standard output holds nothing but the answer. As in etcdctl, spaces around a
//! password that is asked for do not count. A terminal shows again what is typed when the password is complete, and also
//! when a signal ends the program before that.

use std::fs::File;
use std::io::{Error, ErrorKind, IsTerminal, Read, Result, Write, stderr, stdin};
use std::os::fd::AsFd;
use std::sync::{Mutex, PoisonError};

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

use crate::failure::Failure;
use crate::signals::restore_before_end;

/// Longest password that is read, in bytes. Servers accept 72.
const PASSWORD_BYTES_MAX: usize = 4096;

/// Settings to return to once the password is typed. `None` while the terminal has them.
static SETTINGS_BEFORE: Mutex<Option<Termios>> = Mutex::new(None);

/// Asks for a password without showing it. If standard input is no terminal, reads a line from it.
pub fn ask(prompt: &str) -> Result<String> {
    let is_terminal = stdin().is_terminal();
    if is_terminal {
        hide_input()?;
    }
    err!("{prompt}");
    let line = unbuffered().and_then(|mut input| read_line(&mut input));
    if is_terminal {
        show_input();
    } else {
        errln!();
    }
    Ok(line?.trim().to_owned())
}

/// Makes the terminal stop showing what is typed, until [`show_input`] is called.
fn hide_input() -> Result<()> {
    restore_before_end(show_input)?;
    let before = tcgetattr(stdin())?;
    let mut hidden = before.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    // A signal that arrives between the two changes waits for the lock.
    let mut settings_before = SETTINGS_BEFORE.lock().unwrap_or_else(PoisonError::into_inner);
    tcsetattr(stdin(), OptionalActions::Flush, &hidden)?;
    *settings_before = Some(before);
    Ok(())
}

/// Restores the terminal after [`hide_input`], and ends the line, since the terminal has not shown the end of it.
fn show_input() {
    let settings = SETTINGS_BEFORE.lock().unwrap_or_else(PoisonError::into_inner).take();
    if let Some(settings) = settings {
        // If one of them fails, the terminal is gone.
        let _ = tcsetattr(stdin(), OptionalActions::Flush, &settings);
        let _ = writeln!(stderr());
    }
}

/// Asks for a new password of a user, twice.
pub fn ask_new(user: &str) -> std::result::Result<String, Failure> {
    let ask = |prompt: String| {
        let failed = |error| format!("failed to ask password: {error}");
        ask(&prompt).map_err(|error| Failure::usage(failed(error)))
    };
    let password = ask(format!("Password of {user}: "))?;
    if password.is_empty() {
        return Err(Failure::usage("empty password"));
    }
    if ask(format!("Type password of {user} again for confirmation: "))? != password {
        return Err(Failure::usage("given passwords are different"));
    }
    Ok(password)
}

/// Reads a password from standard input without a prompt: the first word of the first line.
pub fn read() -> Result<String> {
    let line = read_line(&mut unbuffered()?)?;
    Ok(line.split_whitespace().next().unwrap_or_default().to_owned())
}

/// Standard input without a buffer, which would keep what the command itself reads afterwards.
fn unbuffered() -> Result<File> {
    Ok(File::from(stdin().as_fd().try_clone_to_owned()?))
}

/// Reads up to the end of a line, and not a byte more.
fn read_line(input: &mut impl Read) -> Result<String> {
    let refused = |reason: String| Err(Error::new(ErrorKind::InvalidData, reason));
    let mut line = Vec::new();
    let mut byte = [0];
    while input.read(&mut byte)? == 1 && byte != *b"\n" {
        if line.len() == PASSWORD_BYTES_MAX {
            return refused(format!("the password is longer than {PASSWORD_BYTES_MAX} bytes"));
        }
        line.extend(byte);
    }
    String::from_utf8(line).or_else(|_| refused("the password is not UTF-8".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::{PASSWORD_BYTES_MAX, read_line};

    #[test]
    fn lines_are_read_one_by_one() {
        let mut input = &b"first \r\n\nlast"[..];
        let lines: Vec<String> = (0..4).map(|_| read_line(&mut input).unwrap()).collect();
        assert_eq!(lines, ["first \r", "", "last", ""]);
    }

    #[test]
    fn bad_passwords_are_refused_with_a_reason() {
        let error = read_line(&mut &b"\xff\n"[..]).unwrap_err();
        assert_eq!(error.to_string(), "the password is not UTF-8");
        let error = read_line(&mut std::io::repeat(b'x')).unwrap_err();
        assert_eq!(error.to_string(), "the password is longer than 4096 bytes");
        let longest = vec![b'x'; PASSWORD_BYTES_MAX];
        assert_eq!(read_line(&mut longest.as_slice()).unwrap().len(), longest.len());
    }
}
