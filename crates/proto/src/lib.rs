//! Internal to kvorum: Rust types, clients and service traits for everything under `proto/` (etcd's v3 API, the admin API,
//! the log entry and the peer protocol), and the table of etcd's error texts.
//!
//! This crate must never hold logic: senders and receivers decide what a message means.
//!
//! The API exists in two forms. [`api`] has plain structs, for clients and for code that is not performance-critical.
//! [`wire`] has the responses of KV and Watch with key-values and events that stay encoded, so that a server can copy
//! stored bytes into a response. Requests are the same types in both, and both forms encode to the same bytes.
//!
//! The generated code is committed in `src/generated/`. `tests/suite/generated.rs` checks that it is current, and
//! rewrites it.
//!
//! The Cargo feature `transport`, on by default, adds `connect` to the generated clients, and enables tonic's channel,
//! server and router. Without it, a client is made with `new` from any gRPC service.

pub mod admin;
pub mod api;
pub mod entry;
pub mod errors;
pub mod peer;
pub mod wire;

pub use api::txn;

/// The descriptors of etcd's packages as an encoded `google.protobuf.FileDescriptorSet`, for server reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/reflection.bin");

/// The descriptors of the admin API, in the same form.
pub const ADMIN_FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/admin.bin");
