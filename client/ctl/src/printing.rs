//! Macros that print like `eprint!` and `eprintln!`, but ignore write errors.
//!
//! The standard macros panic if the reader has closed the pipe, which would end a command half way. Clippy's `print_stdout`
//! and `print_stderr` keep them out of this program. Standard output is in `output::terminal`.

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
