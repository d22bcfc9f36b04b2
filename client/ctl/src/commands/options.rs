//! `options`: prints the flags that every command accepts.

use std::io::Write;

use clap::Command;

use super::{output, page};
use crate::failure::Result;
use crate::{flags, globals};

pub fn command() -> Command {
    flags::command("options", "Shows the global command-line flags")
}

pub fn run() -> Result {
    let mut flags = Command::new("options")
        .disable_help_flag(true)
        .max_term_width(100)
        .args(globals::arguments())
        .help_template("{all-args}");
    Ok(output().write_all(page::finished(&flags.render_help().to_string()).as_bytes())?)
}
