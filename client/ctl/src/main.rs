//! The command line of kvorum, and of any other server of etcd's v3 API. It has etcdctl's commands, flags, formats and
//! exit codes, and a load generator.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

#[macro_use]
mod printing;

mod bench;
mod commands;
mod failure;
mod flags;
mod globals;
mod go;
mod order;
mod output;
mod password;
mod paths;
mod program;
mod session;
mod signals;

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use commands::cli::{self, Parsed};
use failure::Failure;
use kvorum_client::secrets;
use program::Program;

use crate::failure::Result;

fn main() -> ExitCode {
    match start() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn start() -> Result {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    secrets::hide_in_process_list();
    if Program::of_process() == Program::Etcdutl {
        return program::become_server("etcdutl", arguments.into_iter().skip(1));
    }
    signals::catch_if_init()?;
    match cli::parse(arguments)? {
        Parsed::Print(text) => {
            output::terminal::standard().write_all(text.as_bytes())?;
            Ok(())
        }
        // One thread is enough for a command, and leaves the other processors to the servers of a benchmark.
        Parsed::Run(matches) => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let result = runtime.map_err(Failure::error)?.block_on(commands::run(&matches));
            result.map_err(|failure| session::explain_timeout(failure, &matches))
        }
    }
}
