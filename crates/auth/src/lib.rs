//! Internal to kvorum: users, roles, and permissions over key ranges, which decide who may read and write which keys.
//!
//! This crate must never read a clock, draw a random number, hash a password or know a request: it is part of the
//! replicated state, and equal changes give equal rules on every member.
//!
//! ```
//! use kvorum_auth::{Access, Change, Claim, Permission, Rules};
//!
//! let mut rules = Rules::default();
//! let permission = Permission::new(Access::Read, "app/", "app0");
//! for change in [
//!     Change::AddUser { name: "root".into(), password: None },
//!     Change::GrantRole { user: "root".into(), role: "root".into() },
//!     Change::AddUser { name: "ada".into(), password: None },
//!     Change::AddRole { name: "reader".into() },
//!     Change::GrantPermission { role: "reader".into(), permission },
//!     Change::GrantRole { user: "ada".into(), role: "reader".into() },
//!     Change::Enable,
//! ] {
//!     rules.apply(change)?;
//! }
//! let key_access = rules.key_access(Claim { user: "ada", revision: rules.revision() })?;
//! assert!(key_access.check_read(b"app/name", b"").is_ok());
//! assert!(key_access.check_write(b"app/name", b"").is_err());
//! # Ok::<(), kvorum_auth::AuthError>(())
//! ```
//!
//! # Rules
//!
//! A **role** has permissions, each for one key or a range of keys. A **user** has roles, and may do what any of them
//! allows: permissions of several roles add up, also where a request needs a range that only all of them together cover.
//! The role `root` allows everything and needs no permissions.
//!
//! Every change of users, roles and permissions raises the **auth revision**. A request carries the revision under which
//! it was admitted. If the rules have changed before it is applied, it is refused as old, and admitted again or not.
//!
//! # Checks
//!
//! The permissions of a user are compiled into two sorted lists of ranges that neither overlap nor touch, one to read
//! and one to write. A check is a binary search. The lists are built at the first check after a change, on whichever
//! thread needs them, so that a change of a role that a thousand users have does not delay the next command.

mod error;
mod permission;
mod spans;

mod rules;
mod user;

mod change;
mod parts;

mod encoded;

pub use change::Change;
pub use encoded::DecodeError;
pub use error::AuthError;
pub use parts::{Parts, UserPart};
pub use permission::{Access, Permission};
pub use rules::{Claim, KeyAccess, RULES_BYTES_MAX, Rules};
pub use user::{Secret, User};

/// The name of the role that allows everything, and of the user that must have it before authentication is enabled.
pub const ROOT: &str = "root";
