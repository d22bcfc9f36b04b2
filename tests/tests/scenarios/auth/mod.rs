//! Scenarios over whole members: users, roles, permissions and tokens as clients see them.

mod audit;
mod bypasses;
mod changes;
mod client;
mod ended;
mod external_jwt;
mod hazards;
mod methods;
mod open_calls;
mod outages;
mod privileges;
mod root_password;
mod service;
mod tokens;
mod watches;
