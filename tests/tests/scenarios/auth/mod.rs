//! Scenarios over whole members: users, roles, permissions and tokens as clients see them.

mod audit;
mod changes;
mod client;
mod hazards;
mod root_password;
mod service;
mod tokens;
mod watches;
