//! The first things that a new user sees: logs on a terminal, a mistyped subcommand, and a console that is off.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use kvorum_tests::{Cluster, executable};

use super::run;

/// Starts a member on a terminal, with a client port that is taken, so that it logs and exits. Returns the screen.
fn screen_of_failed_start(flags: &str, variables: &[(&str, &str)]) -> String {
    let dir = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", taken.local_addr().unwrap());
    let line = format!(
        "{} --data-dir data --listen-client-urls {url} --advertise-client-urls {url} --listen-peer-urls http://127.0.0.1:0 {flags}",
        executable().display()
    );
    let mut terminal = Command::new("script");
    terminal.args(["--quiet", "--command", &line, "/dev/null"]).current_dir(&dir);
    terminal.env("SHELL", "/bin/sh").env("KVORUM_ALLOW_VOLATILE_DATA", "true");
    terminal.env("TERM", "xterm").env_remove("NO_COLOR").envs(variables.iter().copied());
    String::from_utf8(terminal.output().unwrap().stdout).unwrap()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the script of util-linux")]
fn a_terminal_gets_text_with_each_message_once_unless_a_format_is_chosen() {
    let screen = screen_of_failed_start("", &[]);
    assert!(screen.contains("starting") && !screen.contains('{'), "{screen}");
    assert_eq!(screen.matches("cannot listen").count(), 1, "{screen}");
    for flags in ["--log-format json", "--logger zap"] {
        let screen = screen_of_failed_start(flags, &[]);
        assert!(screen.contains(r#""msg":"starting""#), "{flags}: {screen}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the script of util-linux")]
fn a_terminal_gets_colours_unless_the_environment_refuses_them() {
    const ESCAPE: char = '\x1b';
    let screen = screen_of_failed_start("", &[]);
    assert!(screen.contains(ESCAPE), "{screen}");
    for variable in [("NO_COLOR", "1"), ("TERM", "dumb")] {
        let screen = screen_of_failed_start("", &[variable]);
        assert!(screen.contains("starting") && !screen.contains(ESCAPE), "{variable:?}: {screen}");
    }
}

#[test]
fn a_mistyped_subcommand_gets_a_suggestion() {
    let (code, _, error) = run("kvorum", &["snapshto", "status", "a.db"], &[]);
    assert!(code != 0 && error.ends_with("Did you mean `kvorum snapshot`?\n"), "{error}");
    let (_, _, error) = run("kvorum", &["del", "k"], &[]);
    assert!(error.ends_with("Did you mean `kvorumctl del`?\n"), "{error}");
    let (_, _, error) = run("kvorum", &["snapshot", "nonsense"], &[]);
    assert!(!error.contains("Did you mean"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_console_that_is_off_says_how_to_turn_it_on() {
    let cluster = Cluster::of(1).start().await;
    let address = cluster.client_urls()[0].replace("http://", "");
    let mut stream = TcpStream::connect(&address).unwrap();
    write!(stream, "GET /console/ HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")
        .unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).unwrap();
    assert!(reply.starts_with("HTTP/1.1 404") && reply.contains("--console=read"), "{reply}");
}
