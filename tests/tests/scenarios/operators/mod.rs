//! Tools for operators: `kvorumctl top` and `check`, `kvorum snapshot drill`, the dashboard and the alerts.

mod check;
mod drill;
mod monitoring;
mod top;

use std::process::{Command, Output};

use kvorum_testkit::executable;

/// Runs a program of the workspace. Returns its exit code, standard output and standard error.
pub fn run(program: &str, arguments: &[&str], variables: &[(&str, &str)]) -> (i32, String, String) {
    let mut command = Command::new(executable().with_file_name(program));
    command.args(arguments).envs(variables.iter().copied());
    let done = tokio::task::block_in_place(|| command.output());
    let Output { status, stdout, stderr } = done.expect("it is built with the workspace");
    let text = |bytes| String::from_utf8(bytes).expect("it is UTF-8");
    (status.code().expect("it exits"), text(stdout), text(stderr))
}
