//! Internal to kvorum: users, roles, and permissions over key ranges, which decide who may read and write which keys.
//!
//! This crate must never read a clock, draw a random number, hash a password or know a request: it is part of the
//! replicated state, and equal changes give an equal state on every member.
//!
//! ```
//! use kvorum_auth::{Access, Change, Claim, Permission, AuthState};
//!
//! let mut auth_state = AuthState::default();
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
//!     auth_state.apply(change)?;
//! }
//! let key_access = auth_state.key_access(Claim { user: "ada", revision: auth_state.revision() })?;
//! assert!(key_access.check_read(b"app/name", b"").is_ok());
//! assert!(key_access.check_write(b"app/name", b"").is_err());
//! # Ok::<(), kvorum_auth::AuthError>(())
//! ```
//!
//! # Model
//!
//! A **role** has permissions, each for one key or a range of keys. A **user** has roles, and may do what any of them
//! allows: permissions of several roles add up, also where a request needs a range that only all of them together cover.
//! The role `root` allows everything and needs no permissions.
//!
//! A role may also have **privileges**, which etcd does not have. A [`Privilege`] allows a few administrative calls that
//! otherwise need the role `root`. For example, the user of a nightly snapshot needs only [`Privilege::Backup`].
//!
//! Every change of users, roles and permissions raises the **auth revision**. A request carries the revision under which
//! it was admitted. If the auth state has changed before it is applied, it is refused as old, and admitted again or not.
//!
//! # Checks
//!
//! The permissions of a user are compiled into two sorted lists of ranges that neither overlap nor touch, one to read
//! and one to write. A check is a binary search. The lists are built at the first check after a change, on whichever
//! thread needs them, so that a change of a role that a thousand users have does not delay the next command.

mod role;
mod spans;

mod auth_state;
mod user;

mod change;
mod parts;

mod encoded;

pub use auth_state::{AUTH_STATE_BYTES_MAX, AuthError, AuthState, AuthVersion, Claim, KeyAccess};
pub use change::Change;
pub use encoded::DecodeError;
pub use parts::{Parts, UserPart};
pub use role::{Access, Permission, Privilege};
pub use user::{Secret, User};

/// The name of the role that allows everything, and of the user that must have it before authentication is enabled.
pub const ROOT: &str = "root";
