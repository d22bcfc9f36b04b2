//! The types that a program for 0.4.0 needs to implement a witness's location, for `Builder::witness_store`.

use std::error::Error;
use std::fmt::Debug;
use std::sync::Arc;

use kvorum_server::{Builder, Server};
use kvorum_witness::{Answer, Call, PendingAnswer, Store, StoreError, Stored, Version};

use super::macros::any;

/// A program's own location. A new method of the trait breaks it, unless the method has a default.
#[derive(Debug)]
struct OwnStore;

impl Store for OwnStore {
    fn call(&self, _name: &str, _call: Call) -> PendingAnswer {
        let answer: Answer = any::<Result<Option<Stored>, StoreError>>();
        Box::pin(async { answer })
    }
}

const _: fn() -> Builder = || Server::builder().witness_store(Arc::new(OwnStore));

enums! {
    Call { Read, Create(String), Replace(Version, String), Delete }
    StoreError { Conflict, Failed(String) }
}

literals! {
    Stored { text: String, version: Version }
    Version { tag: Option<String>, generation: Option<String> }
}

traits! {
    [Clone + Debug + Eq + Send] for Call, Stored, Version;
    [Clone + Eq + Error + Send] for StoreError;
}
