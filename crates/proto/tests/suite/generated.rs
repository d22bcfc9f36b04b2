//! Generates Rust code from `proto/`, without protoc, and compares it with `src/generated/`. That folder is committed,
//! so that dependents build no protobuf compiler. After a change of `proto/` or of the generator's version, rewrite it:
//!
//! ```text
//! UPDATE_GENERATED=1 cargo test -p kvorum-proto generated
//! ```
//!
//! The code is generated twice. The first time, all messages become plain structs, with clients and servers, in the
//! modules `api`, `entry` and `peer`. The second time, only responses with key-values or events are generated, with the
//! raw types of `wire` in place of those two. All other types in them come from the first generation, so that each
//! request has a single Rust type.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use prost::Message;
use tonic_prost_build::{Config, FileDescriptorSet};
use walkdir::{DirEntry, WalkDir};

/// The environment variable that makes the test rewrite stale files instead of failing.
const UPDATE: &str = "UPDATE_GENERATED";

/// The directory of the committed code and descriptors.
const GENERATED_DIR: &str = "src/generated";

/// The directory of the `.proto` files: a symbolic link, so that the published package contains them.
const PROTO_DIR: &str = "proto";

/// All `.proto` files, in no particular order.
const PROTO_FILES: [&str; 18] = [
    "authpb/auth.proto",
    "etcdserverpb/rpc.proto",
    "kvorum/admin/v1/backup.proto",
    "kvorum/admin/v1/data.proto",
    "kvorum/admin/v1/doctor.proto",
    "kvorum/admin/v1/heap.proto",
    "kvorum/admin/v1/history.proto",
    "kvorum/admin/v1/leases.proto",
    "kvorum/admin/v1/location.proto",
    "kvorum/admin/v1/migration.proto",
    "kvorum/admin/v1/privileges.proto",
    "kvorum/admin/v1/space.proto",
    "kvorum/entry.proto",
    "kvorum/peer.proto",
    "kvorum/report.proto",
    "mvccpb/kv.proto",
    "v3electionpb/election.proto",
    "v3lockpb/lock.proto",
];

/// Responses that hold an `mvccpb.KeyValue` or an `mvccpb.Event`, directly or nested.
const RAW_MESSAGES: [&str; 7] = [
    "DeleteRangeResponse",
    "PutResponse",
    "RangeResponse",
    "RangeStreamResponse",
    "ResponseOp",
    "TxnResponse",
    "WatchResponse",
];

/// The package of the admin API.
const ADMIN: &str = "kvorum.admin.v1";

/// The header of every response. The raw responses use the plain type.
const HEADER: &str = "ResponseHeader";

#[test]
fn the_generated_code_is_current() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let committed_dir = package.join(GENERATED_DIR);
    let fresh_dir = tempfile::tempdir().unwrap();
    generate(&package.join(PROTO_DIR), fresh_dir.path()).unwrap();
    let (fresh, committed) = (read_files(fresh_dir.path()), read_files(&committed_dir));

    let names: BTreeSet<&PathBuf> = fresh.keys().chain(committed.keys()).collect();
    let stale: Vec<&PathBuf> =
        names.into_iter().filter(|name| fresh.get(*name) != committed.get(*name)).collect();
    if std::env::var_os(UPDATE).is_none() {
        assert!(
            stale.is_empty(),
            "{stale:?} in {GENERATED_DIR} do not match {PROTO_DIR}/: run `{UPDATE}=1 cargo test -p kvorum-proto generated`"
        );
        return;
    }
    for name in stale {
        let path = committed_dir.join(name);
        match fresh.get(name) {
            Some(content) => fs::write(path, content).unwrap(),
            None => fs::remove_file(path).unwrap(),
        }
    }
}

/// The content of every file below `dir`, by its path within `dir`.
fn read_files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = WalkDir::new(dir).into_iter().map(Result::unwrap);
    let files = entries.filter(|entry| entry.file_type().is_file()).map(DirEntry::into_path);
    files
        .map(|path| (path.strip_prefix(dir).unwrap().to_owned(), fs::read(path).unwrap()))
        .collect()
}

fn generate(proto_dir: &Path, out_dir: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let descriptors = protox::compile(PROTO_FILES, [proto_dir])?;
    write_descriptors(&descriptors, "reflection.bin", is_etcds, out_dir)?;
    write_descriptors(&descriptors, "admin.bin", |package| package == ADMIN, out_dir)?;
    generate_raw(&descriptors, &out_dir.join("wire"))?;
    generate_plain(descriptors, out_dir)?;
    gate_connect(out_dir)?;
    Ok(())
}

fn is_etcds(package: &str) -> bool {
    !package.starts_with("kvorum.")
}

/// Writes the descriptors of some packages, without comments.
fn write_descriptors(
    descriptors: &FileDescriptorSet,
    file_name: &str,
    is_included: fn(&str) -> bool,
    out_dir: &Path,
) -> std::io::Result<()> {
    let mut included = descriptors.clone();
    included.file.retain(|file| is_included(file.package()));
    for file in &mut included.file {
        file.source_code_info = None;
    }
    fs::write(out_dir.join(file_name), included.encode_to_vec())
}

/// Generates plain structs, clients and servers for everything. kvorum's own server does not use the generated ones;
/// programs can, through the client crate, which shows this API: to stand in for a server in their tests, for example.
fn generate_plain(descriptors: FileDescriptorSet, out_dir: &Path) -> std::io::Result<()> {
    let mut config = Config::new();
    config.bytes(["."]);
    // It is far larger than the messages that are frequent.
    config.boxed(".kvorum.peer.v1.Message.body.report");
    for recursive in ["TxnRequest", "TxnResponse"] {
        config
            .extern_path(format!(".etcdserverpb.{recursive}"), format!("crate::txn::{recursive}"));
    }
    tonic_prost_build::configure()
        .out_dir(out_dir)
        .emit_rerun_if_changed(false)
        .compile_fds_with_config(descriptors, config)
}

/// Puts `connect` of every client behind the feature `transport`. The generator can only emit it or leave it out.
fn gate_connect(out_dir: &Path) -> std::io::Result<()> {
    for (name, content) in read_files(out_dir) {
        if name.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        let mut gated = String::new();
        for line in String::from_utf8(content).unwrap().split_inclusive('\n') {
            if line.ends_with("Client<tonic::transport::Channel> {\n") {
                gated.push_str("    #[cfg(feature = \"transport\")]\n");
            }
            gated.push_str(line);
        }
        fs::write(out_dir.join(name), gated)?;
    }
    Ok(())
}

/// Generates `RAW_MESSAGES` again, with raw key-values and events.
fn generate_raw(descriptors: &FileDescriptorSet, out_dir: &Path) -> std::io::Result<()> {
    fs::create_dir_all(out_dir)?;
    let mut files = descriptors.clone();
    files.file.retain(|file| matches!(file.package(), "etcdserverpb" | "mvccpb"));
    for file in &mut files.file {
        // Comments refer to messages by their position in the file, which filtering changes.
        file.source_code_info = None;
        file.service.clear();
        file.enum_type.clear();
        if file.package() == "etcdserverpb" {
            file.message_type.retain(|message| {
                message.name() == HEADER || RAW_MESSAGES.contains(&message.name())
            });
            assert_eq!(file.message_type.len(), 1 + RAW_MESSAGES.len(), "a message was renamed");
        }
    }

    let mut config = Config::new();
    config
        .bytes(["."])
        .extern_path(".mvccpb.KeyValue", "crate::wire::KeyValue")
        .extern_path(".mvccpb.Event", "crate::wire::Event")
        .extern_path(
            format!(".etcdserverpb.{HEADER}"),
            format!("crate::api::etcdserverpb::{HEADER}"),
        );
    tonic_prost_build::configure()
        .build_client(false)
        .build_server(false)
        .out_dir(out_dir)
        .emit_rerun_if_changed(false)
        .compile_fds_with_config(files, config)
}
