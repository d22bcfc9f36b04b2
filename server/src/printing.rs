//! Macros that print like `print!` and its relatives, but ignore write errors.
//!
//! The standard macros panic if the reader has closed the pipe, as `head` does. That would end a restore or a migration
//! half way. Clippy's `print_stdout` and `print_stderr` keep them out of this crate.

#![cfg_attr(not(feature = "cli"), allow(unused_macros, reason = "most printing is by commands"))]

/// Prints to standard output.
macro_rules! out {
    ($($argument:tt)*) => {{
        let _ = ::std::io::Write::write_fmt(&mut ::std::io::stdout(), format_args!($($argument)*));
    }};
}

/// Prints a line to standard output.
macro_rules! outln {
    () => { out!("\n") };
    ($($argument:tt)*) => { out!("{}\n", format_args!($($argument)*)) };
}

/// Prints to standard error, without the secrets that can be recognised: an error may repeat what a user gave by mistake.
macro_rules! err {
    ($($argument:tt)*) => {{
        let text = ::kvorum_client::secrets::redact(&format!($($argument)*));
        let _ = ::std::io::Write::write_all(&mut ::std::io::stderr(), text.as_bytes());
    }};
}

/// Prints a line to standard error.
macro_rules! errln {
    () => { err!("\n") };
    ($($argument:tt)*) => { err!("{}\n", format_args!($($argument)*)) };
}
