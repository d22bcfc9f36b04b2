//! Scenarios over whole members: users, roles, permissions and tokens as clients see them.

mod audit;
mod changes;
mod client;
mod external_jwt;
mod hazards;
mod privileges;
mod root_password;
mod service;
mod tokens;
mod watches;
