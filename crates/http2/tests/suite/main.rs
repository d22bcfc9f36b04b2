//! Tests of whole connections, over pipes in memory. `make compat` also runs h2spec against a member.

mod bandwidth_ping;
mod clients;
mod flow;
mod limits;
mod memory;
mod raw;
mod service;
