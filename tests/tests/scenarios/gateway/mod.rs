//! The JSON gateway, as a client without gRPC sees it: over HTTP/1.1, on members that serve gRPC as well.

mod browsers;
pub mod http;
mod keys;
mod ports;
mod streams;
pub mod websockets;
