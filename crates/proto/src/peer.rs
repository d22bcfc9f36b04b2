//! The messages between members. Their frames are described in `docs/formats/peer.md`.

pub use generated::*;

#[allow(missing_docs, clippy::all, clippy::pedantic, rustdoc::all, unused_qualifications)]
mod generated {
    include!("generated/kvorum.peer.v1.rs");
}
