//! `kvorumctl snapshot save`: the endpoint that it chooses, and a backup on standard output.

use std::process::{Command, Output};

use kvorum_client::api::etcdserverpb::SnapshotResponse;
use sha2::{Digest, Sha256};

use crate::calls::{client, closed_endpoint};
use crate::fake::{Server, one};

/// A backup whose state is filled with one byte.
fn backup(fill: u8) -> Vec<u8> {
    let state = vec![fill; 512];
    [&state[..], &Sha256::digest(&state)].concat()
}

async fn server(backup: Vec<u8>) -> Server {
    Server::start(move |_, _| {
        let (blob, version) = (backup.clone().into(), "3.7.0".to_owned());
        one(&SnapshotResponse { blob, version, ..Default::default() })
    })
    .await
}

async fn save_to_standard_output(endpoints: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kvorumctl"));
    command.current_dir(env!("CARGO_TARGET_TMPDIR"));
    command.args(["snapshot", "save", "-", "--endpoints", endpoints]);
    tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap()
}

#[tokio::test]
async fn standard_output_gets_only_the_backup_of_the_first_endpoint_that_answers() {
    let (first, second) = (server(backup(b'\n')).await, server(backup(8)).await);
    let (_closed, closed) = closed_endpoint();
    let endpoints = format!("{closed},{},{}", first.endpoint(), second.endpoint());
    let output = save_to_standard_output(&endpoints).await;
    let expected = format!(
        "Saving the state of the member at {}\nSnapshot written to standard output\nServer version 3.7.0\n",
        first.endpoint()
    );
    assert_eq!(String::from_utf8(output.stderr).unwrap(), expected);
    assert_eq!((output.status.code(), output.stdout), (Some(0), backup(b'\n')));
}

#[tokio::test]
async fn a_damaged_backup_on_standard_output_is_a_failure() {
    let mut damaged = backup(7);
    damaged[0] ^= 1;
    let server = server(damaged).await;
    let output = save_to_standard_output(&server.endpoint()).await;
    assert_eq!(output.status.code(), Some(5));
    assert!(String::from_utf8(output.stderr).unwrap().contains("does not match"));
}

#[tokio::test]
async fn each_backup_of_a_client_comes_from_the_first_endpoint() {
    let (first, second) = (server(backup(1)).await, server(backup(2)).await);
    let client = client(&[&first, &second]);
    for _ in 0..2 {
        assert_eq!(client.snapshot().await.unwrap().endpoint(), first.endpoint());
    }
}
