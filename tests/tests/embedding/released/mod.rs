//! Programs that were written for a released version still compile, and work.
//!
//! `make semver` checks the items of the client, the server and the test kit. It does not follow the types of other crates that
//! these return or take, as `Server::member` does. This module uses them.
//!
//! | module | checks |
//! |---|---|
//! | `deprecated` | the items of 0.1.0 and 0.2.0 that are deprecated since, on a running member |
//! | `items`, `methods`, `messages` | the variants, fields, methods and traits of every such type in 0.3.0 |
//! | `witness` | the types with which a program for 0.4.0 implements the location of a witness |
//!
//! Never change a line here to make it compile: the same error breaks a program. A release adds its new items.

#![allow(deprecated, reason = "released programs use deprecated items")]

#[macro_use]
mod macros;

mod deprecated;
mod items;
mod messages;
mod methods;
mod witness;
