//! Tools for operators: `kvorumctl doctor`, `du`, `quota`, `top` and `check`,
//! `kvorum snapshot drill`, the dashboard and the alerts.

mod bundle;
mod catch_up;
mod check;
mod closed_pipes;
pub mod doctor;
mod drill;
mod du;
mod erasure;
mod fairness;
mod first_steps;
mod json;
mod leases;
mod monitoring;
mod outages;
mod privileges;
mod quotas;
mod reference;
mod secrets;
mod top;
mod witness;

use std::process::{Command, Output};

use kvorum_tests::{Cluster, executable};

/// Runs `kvorumctl` against one member, with the words of `line`.
pub fn control(cluster: &Cluster, member: usize, line: &str) -> (i32, String, String) {
    let line =
        format!("--endpoints {} --command-timeout 60s {line}", cluster.client_urls()[member]);
    run("kvorumctl", &line.split(' ').collect::<Vec<_>>(), &[])
}

/// The lines of a table, with single spaces between its cells.
pub fn cells(table: &str) -> Vec<String> {
    table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

/// Runs a program of the workspace. Returns its exit code, standard output and standard error.
pub fn run(program: &str, arguments: &[&str], variables: &[(&str, &str)]) -> (i32, String, String) {
    let mut command = Command::new(executable().with_file_name(program));
    command.args(arguments).envs(variables.iter().copied());
    let done = tokio::task::block_in_place(|| command.output());
    let Output { status, stdout, stderr } = done.expect("it is built with the workspace");
    let text = |bytes| String::from_utf8(bytes).expect("it is UTF-8");
    (status.code().expect("it exits"), text(stdout), text(stderr))
}
