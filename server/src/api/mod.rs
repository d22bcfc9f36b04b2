//! The requests of clients, from a connection to the response.
//!
//! ```text
//! connection --> ports --+--> grpc --> auth --> the member, or relay during a live migration
//!                        |     ^ \----> audit, errors
//!                        +--> http: health, metrics, and the JSON gateway, which makes gRPC calls
//! ```
//!
//! It may use `migration`, `doctor`, `net`, `telemetry`, `tasks`, `limits`, `storage` and `config`.

pub(crate) mod audit;
pub(crate) mod auth;
pub(crate) mod components;
pub(crate) mod errors;
pub(crate) mod grpc;
pub(crate) mod host_services;
pub(crate) mod http;
pub(crate) mod ports;
