//! The targets, each in a file with its initial inputs.

pub mod backup;
pub mod block;
pub mod checkpoint;
pub mod config;
pub mod damage;
pub mod entry;
pub mod gateway_json;
pub mod heap_profile;
pub mod heap_settings;
pub mod http2;
pub mod http_path;
pub mod jwks;
pub mod key_value;
pub mod member_dir;
pub mod membership;
pub mod peer_answers;
pub mod peer_call;
pub mod peer_message;
pub mod peer_stream;
pub mod request;
pub mod request_body;
pub mod store;
pub mod text;
pub mod wal;
