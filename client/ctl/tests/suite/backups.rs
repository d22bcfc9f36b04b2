//! `kvorumctl snapshot save`: the endpoint that it chooses, the format that arrives, and a backup on standard output.

use std::process::{Command, Output};

use kvorum_client::api::etcdserverpb::{ResponseHeader, SnapshotResponse};
use prost::Message;
use sha2::{Digest, Sha256};

use crate::fake::{Server, closed_endpoint, one};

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

/// A backup that begins with the magic number of a format.
fn backup_in(format: &str) -> Vec<u8> {
    let mut state = vec![0; 512];
    match format {
        "kvorum" => state[..8].copy_from_slice(b"kvorumck"),
        _ => state[16..20].copy_from_slice(&0xED0C_DAED_u32.to_le_bytes()),
    }
    [&state[..], &Sha256::digest(&state)].concat()
}

/// A server that sends this format whatever is asked for, in chunks that are shorter than the magic numbers. kvorum puts a
/// header into each chunk, and etcd does not.
async fn server_of(format: &str, header: Option<ResponseHeader>) -> Server {
    let backup = backup_in(format);
    let chunk = move |bytes: &[u8]| {
        let blob = bytes.to_vec().into();
        SnapshotResponse { header, blob, ..Default::default() }.encode_to_vec().into()
    };
    Server::start(move |_, _| Ok(backup.chunks(7).map(chunk).collect())).await
}

async fn save_to_standard_output(endpoints: &str) -> Output {
    save_with(endpoints, &[]).await
}

async fn save_with(endpoints: &str, flags: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kvorumctl"));
    command.current_dir(env!("CARGO_TARGET_TMPDIR"));
    command.args(["snapshot", "save", "-", "--endpoints", endpoints]).args(flags);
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
async fn a_corrupt_backup_on_standard_output_is_a_failure() {
    let mut corrupt = backup(7);
    corrupt[0] ^= 1;
    let server = server(corrupt).await;
    let output = save_to_standard_output(&server.endpoint()).await;
    assert_eq!(output.status.code(), Some(5));
    assert!(String::from_utf8(output.stderr).unwrap().contains("does not match"));
}

#[tokio::test]
async fn a_backup_in_another_format_than_the_requested_one_is_a_failure() {
    for sent in ["etcd", "kvorum"] {
        let server = server_of(sent, None).await;
        for requested in ["kvorum", "etcd"] {
            let output = save_with(&server.endpoint(), &["--format", requested]).await;
            let said = String::from_utf8(output.stderr).unwrap();
            if requested == sent {
                assert_eq!((output.status.code(), output.stdout), (Some(0), backup_in(sent)));
            } else {
                assert_eq!(output.status.code(), Some(5), "{said}");
                assert!(said.contains(&format!("but received {sent}'s format")), "{said}");
            }
        }
    }
}

#[tokio::test]
async fn without_a_requested_format_etcds_is_saved_with_a_warning_if_kvorum_has_sent_it() {
    let of_kvorum = Some(ResponseHeader { revision: 7, ..Default::default() });
    for (header, is_warned) in [(None, false), (of_kvorum, true)] {
        let server = server_of("etcd", header).await;
        let output = save_to_standard_output(&server.endpoint()).await;
        assert_eq!((output.status.code(), output.stdout), (Some(0), backup_in("etcd")));
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(said.contains("Warning: the backup is in etcd's format"), is_warned, "{said}");
    }
}

#[tokio::test]
async fn a_backup_comes_from_the_first_exported_endpoint_that_answers() {
    let server = server(backup(7)).await;
    let (_closed, closed) = closed_endpoint();
    let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("exported-endpoints.backup");
    let mut command = Command::new(env!("CARGO_BIN_EXE_kvorumctl"));
    command.args(["snapshot", "save"]).arg(&path);
    command.env("ETCDCTL_ENDPOINTS", format!("{closed},{}", server.endpoint()));
    let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    let expected = format!("Saving the state of the member at {}\n", server.endpoint());
    assert_eq!((output.status.code(), said), (Some(0), expected));
    assert_eq!(std::fs::read(&path).unwrap().len(), 544);
    std::fs::remove_file(path).unwrap();
}
