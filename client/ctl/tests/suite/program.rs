//! Tests of kvorumctl as a program, without a server.

use std::io::{Read, Write};
use std::process::{ChildStdin, Command, Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::Notify;
use tokio::time::timeout;
use tonic::Status;

use crate::fake::Server;

/// Limit for an event that must come. The commands of the test would wait for an hour.
const WAIT_MAX: Duration = Duration::from_secs(60);

fn kvorumctl(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_kvorumctl"))
        .args(arguments)
        .env_clear()
        .stdin(Stdio::null())
        .output()
        .expect("the program can be run")
}

/// Runs kvorumctl, and returns its exit code, standard output and standard error.
pub fn ends(arguments: &[&str]) -> (i32, String, String) {
    let output = kvorumctl(arguments);
    let text = |bytes| String::from_utf8(bytes).expect("it is UTF-8");
    (output.status.code().expect("it exits"), text(output.stdout), text(output.stderr))
}

/// An endpoint that refuses connections. Its port stays reserved as long as the socket is kept.
fn closed_endpoint() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address.to_string())
}

#[test]
fn version_names_the_program_and_the_api() {
    let expected = format!("kvorumctl version: {}\nAPI version: 3.7\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(ends(&["version"]), (0, expected, String::new()));
}

#[test]
fn help_is_printed_without_a_command() {
    for arguments in [
        &[][..],
        &["--help"],
        &["endpoint"],
        &["member"],
        &["bench"],
        &["bench", "put", "-h"],
        &["check"],
        &["help"],
        &["help", "check", "perf"],
    ] {
        let (code, out, err) = ends(arguments);
        assert!(
            code == 0 && out.contains("Usage:") && err.is_empty(),
            "{arguments:?}: {code} {err}"
        );
    }
}

#[test]
fn options_lists_the_flags_of_every_command() {
    let (code, out, err) = ends(&["options"]);
    assert_eq!((code, err.as_str()), (0, ""));
    assert!(out.contains("--endpoints") && out.contains("--write-out"), "{out}");
    assert!(!out.contains("not supported"), "{out}");
}

#[test]
fn completion_scripts_name_the_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let (code, out, _) = ends(&["completion", shell]);
        assert!(code == 0 && out.contains("kvorumctl") && out.contains("compaction"), "{shell}");
    }
    assert_eq!(ends(&["completion", "nosuch"]).0, 1);
}

#[test]
fn output_to_a_closed_pipe_is_dropped_without_a_panic() {
    for arguments in [&["completion", "bash"][..], &["--help"], &["get", "--help"]] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let output = Command::new(env!("CARGO_BIN_EXE_kvorumctl"))
            .args(arguments)
            .stdout(writer)
            .output()
            .unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!((output.status.code(), said.as_str()), (Some(0), ""), "{arguments:?}");
    }
}

#[test]
fn help_lists_only_flags_that_work() {
    let (_, help, _) = ends(&["get", "--help"]);
    assert!(help.contains("--endpoints") && help.contains("--command-timeout"), "{help}");
    assert!(!help.contains("not supported"), "{help}");
    for flag in ["--discovery-srv", "--insecure-discovery"] {
        assert!(!help.contains(flag), "{flag}: {help}");
    }
}

#[test]
fn exit_codes_are_those_of_etcdctl() {
    let cases: [(&[&str], i32, &str); 15] = [
        (&["--bogus"], 1, "unknown flag: --bogus"),
        (&["check", "perf", "--load=zz"], 4, "unknown load option zz"),
        (&["top", "--interval=1ms"], 128, "--interval must be from 200ms to 1h"),
        (
            &["help", "nosuch"],
            1,
            "unknown command \"nosuch\" for \"kvorumctl\"\nRun 'kvorumctl --help' for usage.",
        ),
        (
            &["nosuch"],
            1,
            "unknown command \"nosuch\" for \"kvorumctl\"\nRun 'kvorumctl --help' for usage.",
        ),
        (
            &["get"],
            128,
            "get command needs one argument as key and an optional argument as range_end",
        ),
        (&["get", "a", "--order=x"], 4, "bad sort order x"),
        (&["get", "a", "-w", "xx"], 4, "unsupported output format"),
        (&["--endpoints=", "get", "a"], 2, "etcdclient: no available endpoints"),
        (&["compaction", "x"], 1, "strconv.ParseInt: parsing \"x\": invalid syntax"),
        (&["txn"], 3, "EOF"),
        (&["watch"], 128, "bad number of arguments"),
        (
            &["watch", "a", "--"],
            128,
            "bad number of arguments (found separator --, but no commands)",
        ),
        (
            &["watch", "a", "b", "--prefix"],
            128,
            "`range_end` and `--prefix` are mutually exclusive",
        ),
        (&["watch", "-i"], 3, "error reading watch request line: EOF"),
    ];
    for (arguments, code, text) in cases {
        let expected = (code, String::new(), format!("Error: {text}\n"));
        assert_eq!(ends(arguments), expected, "{arguments:?}");
    }
}

#[test]
fn lease_and_lock_mistakes_have_the_texts_of_etcdctl() {
    let cases: [(&[&str], i32, &str); 14] = [
        (&["lease", "grant"], 128, "lease grant command needs TTL argument"),
        (&["lease", "grant", "1", "2"], 128, "lease grant command needs TTL argument"),
        (
            &["lease", "grant", "x"],
            128,
            "bad TTL (strconv.ParseInt: parsing \"x\": invalid syntax)",
        ),
        (&["lease", "revoke"], 128, "lease revoke command needs 1 argument"),
        (
            &["lease", "revoke", "zz"],
            128,
            "bad lease ID arg (strconv.ParseInt: parsing \"zz\": invalid syntax), expecting ID in Hex",
        ),
        (&["lease", "timetolive"], 128, "lease timetolive command needs lease ID as argument"),
        (&["lease", "keep-alive"], 128, "lease keep-alive command needs lease ID as argument"),
        (
            &["lease", "keep-alive", "--once"],
            128,
            "lease keep-alive command needs lease ID as argument",
        ),
        (&["lock"], 128, "lock takes a lock name argument and an optional command to execute"),
        (
            &["lock", "--ttl=x", "a"],
            1,
            "invalid argument \"x\" for \"--ttl\" flag: strconv.ParseInt: parsing \"x\": invalid syntax",
        ),
        (
            &["elect"],
            128,
            "elect takes one election name argument and an optional proposal argument",
        ),
        (
            &["elect", "a", "b", "c"],
            128,
            "elect takes one election name argument and an optional proposal argument",
        ),
        (&["elect", "a"], 128, "no proposal argument but -l not set"),
        (&["elect", "a", "b", "-l"], 128, "proposal given but -l is set"),
    ];
    for (arguments, code, text) in cases {
        let expected = (code, String::new(), format!("Error: {text}\n"));
        assert_eq!(ends(arguments), expected, "{arguments:?}");
    }
}

#[test]
fn member_and_maintenance_mistakes_have_the_texts_of_etcdctl() {
    let bad_id = "bad member ID arg (strconv.ParseUint: parsing \"zz\": invalid syntax), expecting ID in Hex";
    let cases: [(&[&str], i32, &str); 22] = [
        (&["member", "add"], 128, "member name not provided"),
        (&["member", "add", "a", "b"], 128, "too many arguments"),
        (
            &["member", "add", "a", "http://x:1"],
            128,
            "too many arguments, did you mean --peer-urls=http://x:1",
        ),
        (&["member", "add", "a"], 128, "member peer urls not provided"),
        (
            &["member", "add", "a", "--peer-urls=foo"],
            1,
            "URL scheme must be http, https, unix, or unixs: foo",
        ),
        (&["member", "remove"], 128, "member ID is not provided"),
        (&["member", "remove", "1", "2"], 128, "member ID is not provided"),
        (&["member", "remove", "zz"], 128, bad_id),
        (&["member", "update"], 128, "member ID is not provided"),
        (&["member", "update", "zz"], 128, bad_id),
        (&["member", "update", "1"], 128, "member peer urls not provided"),
        (
            &["member", "update", "1", "--peer-urls", "http://a:1/b"],
            1,
            "URL must not contain a path: http://a:1/b",
        ),
        (&["member", "promote"], 128, "member ID is not provided"),
        (&["member", "promote", "zz"], 128, bad_id),
        (&["move-leader"], 128, "move-leader command needs 1 argument"),
        (&["move-leader", "zz"], 128, "strconv.ParseUint: parsing \"zz\": invalid syntax"),
        (&["alarm", "list", "x"], 128, "alarm list command accepts no arguments"),
        (&["alarm", "disarm", "x"], 128, "alarm disarm command accepts no arguments"),
        (&["downgrade", "validate"], 128, "TARGET_VERSION not provided"),
        (&["downgrade", "enable", ""], 128, "target version not provided"),
        (&["downgrade", "enable", "3.6", "3.5"], 128, "too many arguments"),
        (&["compaction"], 128, "compaction command needs 1 argument"),
    ];
    for (arguments, code, text) in cases {
        let expected = (code, String::new(), format!("Error: {text}\n"));
        assert_eq!(ends(arguments), expected, "{arguments:?}");
    }
}

#[test]
fn user_and_role_mistakes_have_the_texts_of_etcdctl() {
    let cases: [(&[&str], i32, &str); 20] = [
        (&["auth", "enable", "x"], 128, "auth enable command does not accept any arguments"),
        (&["auth", "status", "x"], 128, "auth status command does not accept any arguments"),
        (&["user", "add"], 128, "user add command requires user name as its argument"),
        (&["user", "add", ":x"], 128, "empty user name is not allowed"),
        (&["user", "get"], 128, "user get command requires user name as its argument"),
        (
            &["user", "delete", "a", "b"],
            128,
            "user delete command requires user name as its argument",
        ),
        (&["user", "list", "x"], 128, "user list command requires no arguments"),
        (&["user", "passwd"], 128, "user passwd command requires user name as its argument"),
        (
            &["user", "grant-role", "a"],
            128,
            "user grant command requires user name and role name as its argument",
        ),
        (
            &["user", "revoke-role", "a"],
            128,
            "user revoke-role requires user name and role name as its argument",
        ),
        (&["role", "add"], 128, "role add command requires role name as its argument"),
        (&["role", "list", "x"], 128, "role list command requires no arguments"),
        (
            &["role", "grant-permission", "r", "read"],
            128,
            "role grant command requires role name, permission type, and key [endkey] as its argument",
        ),
        (&["role", "grant-permission", "r", "x", "k"], 128, "invalid permission type: x"),
        (
            &["role", "grant-permission", "r", "read", "a", "b", "--prefix"],
            128,
            "unexpected endkey argument with --prefix flag",
        ),
        (
            &["role", "grant-permission", "r", "read", "a", "b", "--from-key"],
            128,
            "unexpected endkey argument with --from-key flag",
        ),
        (
            &["role", "revoke-permission", "r", "a", "--prefix", "--from-key"],
            128,
            "--from-key and --prefix flags are mutually exclusive",
        ),
        (
            &["role", "revoke-permission", "r"],
            128,
            "role revoke-permission command requires role name and key [endkey] as its argument",
        ),
        (&["role", "get"], 128, "role get command requires role name as its argument"),
        (
            &["get", "a", "--auth-jwt-token=two words"],
            1,
            "the token is empty, or has characters other than printable ASCII",
        ),
    ];
    for (arguments, code, text) in cases {
        let expected = (code, String::new(), format!("Error: {text}\n"));
        assert_eq!(ends(arguments), expected, "{arguments:?}");
    }
}

#[test]
fn a_wrong_path_is_named_with_its_kind_and_what_is_expected() {
    let (_closed, address) = closed_endpoint();
    let mirror = ["make-mirror", "--endpoints", &address, &address, "--dest-cacert=/"];
    let cases: [(&[&str], i32, &str); 7] = [
        (
            &mirror,
            128,
            "--dest-cacert must name a file with CA certificates in PEM, but / is a directory",
        ),
        (
            &["snapshot", "save", "/"],
            5,
            "snapshot save needs the name of a file, but / is a directory",
        ),
        (
            &["snapshot", "save", "--since=/", "new"],
            128,
            "--since must name an earlier backup, but / is a directory",
        ),
        (
            &["snapshot", "status", "/"],
            1,
            "snapshot status needs a backup file, but / is a directory",
        ),
        (
            &["snapshot", "restore", "/none", "--name=a"],
            1,
            "snapshot restore needs a backup file, but /none does not exist",
        ),
        (
            &["heap", "profile", "/"],
            1,
            "heap profile needs the name of a file, but / is a directory",
        ),
        (
            &["get", "a", "--cacert=/none"],
            128,
            "--cacert must name a file with CA certificates in PEM, but /none does not exist",
        ),
    ];
    for (arguments, code, text) in cases {
        let expected = (code, String::new(), format!("Error: {text}\n"));
        assert_eq!(ends(arguments), expected, "{arguments:?}");
    }
}

#[test]
fn a_new_password_is_asked_for_twice() {
    let ask = |input: &[u8]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kvorumctl"));
        command.args(["user", "add", "ada"]).stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(input).unwrap();
        let output = child.wait_with_output().unwrap();
        assert_eq!((output.status.code(), output.stdout.len()), (Some(128), 0));
        String::from_utf8(output.stderr).unwrap()
    };
    assert_eq!(ask(b"\n"), "Password of ada: \nError: empty password\n");
    let again = "Type password of ada again for confirmation: ";
    let expected = format!("Password of ada: \n{again}\nError: given passwords are different\n");
    assert_eq!(ask(b"one\nother\n"), expected);
}

/// Runs kvorumctl in a terminal until it asks for a password. `end` gets the keyboard and the process id. Returns the text
/// on the terminal, at the end of which are the exit code and the terminal's settings.
fn end_while_a_password_is_typed(end: impl FnOnce(&mut ChildStdin, &str)) -> String {
    let program = env!("CARGO_BIN_EXE_kvorumctl");
    // Every process of the terminal gets a signal from the keyboard, and the shell must outlive it.
    let line = format!(
        "stty echo; trap : INT; sh -c 'echo pid $$; exec {program} --user ada get a'; echo code $?; stty -a"
    );
    let mut terminal = Command::new("script")
        .args(["--quiet", "--command", &line, "/dev/null"])
        .env("SHELL", "/bin/sh")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("script is there, a part of util-linux");
    let (mut keyboard, mut screen) =
        (terminal.stdin.take().unwrap(), terminal.stdout.take().unwrap());
    let mut printed = Vec::new();
    while !printed.ends_with(b"Password: ") {
        let mut byte = [0];
        screen.read_exact(&mut byte).expect("a prompt");
        printed.extend(byte);
    }
    let before = String::from_utf8(printed).unwrap();
    let pid = before.lines().find_map(|line| line.strip_prefix("pid ")).expect("a process id");
    end(&mut keyboard, pid);
    let mut after = String::new();
    screen.read_to_string(&mut after).unwrap();
    terminal.wait().unwrap();
    after
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the script of util-linux")]
fn a_signal_at_the_password_prompt_leaves_a_terminal_that_shows_its_input() {
    let interrupted = end_while_a_password_is_typed(|keyboard, _| {
        keyboard.write_all(b"secret\x03").unwrap();
    });
    let terminated = end_while_a_password_is_typed(|_, pid| {
        assert!(Command::new("kill").arg(pid).status().unwrap().success());
    });
    for (printed, code) in [(interrupted, "code 130"), (terminated, "code 143")] {
        assert!(printed.contains(code) && !printed.contains("secret"), "{printed}");
        assert!(printed.contains(" echo "), "{printed}");
    }
}

#[test]
fn a_command_without_a_server_fails_after_its_timeout() {
    let (_closed, address) = closed_endpoint();
    let endpoint = format!("--endpoints={address}");
    let (code, out, err) = ends(&[&endpoint, "--command-timeout=50ms", "put", "a", "b"]);
    assert_eq!((code, out.as_str(), err.as_str()), (1, "", "Error: context deadline exceeded\n"));
    let (code, out, err) = ends(&[&endpoint, "--command-timeout=50ms", "endpoint", "status"]);
    let expected =
        format!("Failed to get the status of endpoint {address} (context deadline exceeded)\n");
    assert_eq!((code, out, err), (1, String::new(), expected));
    let (code, _, err) = ends(&[&endpoint, "bench", "put"]);
    assert!(code == 2 && err.starts_with("Error: cannot connect to 127.0.0.1:"), "{code} {err}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the script of util-linux")]
fn on_a_terminal_a_timeout_names_the_endpoint_and_the_doctor() {
    let (_closed, address) = closed_endpoint();
    let program = env!("CARGO_BIN_EXE_kvorumctl");
    let line = format!("{program} --endpoints={address} --command-timeout=50ms put a b");
    let mut terminal = Command::new("script");
    terminal.args(["--quiet", "--command", &line, "/dev/null"]).env("SHELL", "/bin/sh");
    let screen = String::from_utf8(terminal.output().unwrap().stdout).unwrap();
    assert!(screen.contains("Error: context deadline exceeded\r\n"), "{screen}");
    assert!(
        screen.contains(&format!("from {address} in time")) && screen.contains("kvorumctl doctor"),
        "{screen}"
    );
}

#[test]
fn the_flag_version_prints_what_the_command_prints() {
    let (code, out, _) = ends(&["--version"]);
    assert!(code == 0 && out.starts_with("kvorumctl version: "), "{code} {out}");
    assert_eq!(out, ends(&["version"]).1);
}

#[test]
fn a_dead_endpoint_is_named_while_the_command_still_waits() {
    let (_closed, address) = closed_endpoint();
    let (code, _, err) =
        ends(&["--endpoints", &address, "--command-timeout=800ms", "put", "a", "b"]);
    let (warning, error) = err.split_once('\n').unwrap();
    let expected =
        format!("Warning: cannot connect to any endpoint, retrying ({address}: Connection refused");
    assert!(warning.starts_with(&expected), "{warning}");
    assert_eq!((code, error), (1, "Error: context deadline exceeded\n"));
}

#[tokio::test]
async fn a_dead_endpoint_does_not_delay_requests_to_the_others() {
    // It never accepts a connection.
    let dead = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let commands: [&[&str]; 3] = [&["endpoint", "status"], &["endpoint", "hashkv"], &["defrag"]];
    for command in commands {
        let is_asked = Arc::new(Notify::new());
        let asked = is_asked.clone();
        let server = Server::start(move |_, _| {
            asked.notify_one();
            Err(Status::internal("it has been asked"))
        });
        let endpoints = format!("{},{}", dead.local_addr().unwrap(), server.await.endpoint());
        let mut running = Command::new(env!("CARGO_BIN_EXE_kvorumctl"))
            .args(["--endpoints", &endpoints, "--command-timeout=1h"])
            .args(command)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let asked = timeout(WAIT_MAX, is_asked.notified()).await;
        running.kill().unwrap();
        running.wait().unwrap();
        assert!(asked.is_ok(), "{command:?} waits for the dead endpoint first");
    }
}

#[test]
fn a_flag_and_its_variable_conflict() {
    let output = Command::new(env!("CARGO_BIN_EXE_kvorumctl"))
        .args(["--endpoints=127.0.0.1:1", "get", "a"])
        .env("ETCDCTL_ENDPOINTS", "127.0.0.1:1")
        .output()
        .unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(text.contains("conflicting environment variable ETCDCTL_ENDPOINTS"), "{text}");
}
