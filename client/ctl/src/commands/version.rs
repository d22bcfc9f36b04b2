//! `version`: prints the version of kvorumctl and of the API that it supports.

use std::io::Write;

use clap::Command;

use super::output;
use crate::failure::Result;
use crate::flags;
use crate::program::Program;

/// The version of etcd whose API is supported.
const ETCD_VERSION: &str = "3.7.4";
/// Version of that API: `ETCD_VERSION` without the patch number.
const API_VERSION: &str = "3.7";

pub fn command() -> Command {
    flags::command("version", "Prints the version of kvorumctl, as --version does")
}

pub fn run() -> Result {
    let mut out = output();
    let own = env!("CARGO_PKG_VERSION");
    match Program::of_process() {
        // Scripts read the version of etcdctl, to choose its flags by it.
        Program::Etcdctl => writeln!(
            out,
            "etcdctl version: {ETCD_VERSION}\nAPI version: {API_VERSION}\nkvorumctl version: {own}"
        )?,
        _ => writeln!(out, "kvorumctl version: {own}\nAPI version: {API_VERSION}")?,
    }
    Ok(())
}
