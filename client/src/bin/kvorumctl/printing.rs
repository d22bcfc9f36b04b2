//! Macros that print like `eprint!` and `eprintln!`, but ignore write errors.
//!
//! The standard macros panic if the reader has closed the pipe, which would end a command half way. Clippy's `print_stdout`
//! and `print_stderr` keep them out of this program. Standard output is in `output::terminal`.

/// Prints to standard error.
macro_rules! err {
    ($($argument:tt)*) => {{
        let _ = ::std::io::Write::write_fmt(&mut ::std::io::stderr(), format_args!($($argument)*));
    }};
}

/// Prints a line to standard error.
macro_rules! errln {
    () => { err!("\n") };
    ($($argument:tt)*) => { err!("{}\n", format_args!($($argument)*)) };
}
