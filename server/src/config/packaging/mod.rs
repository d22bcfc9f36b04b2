//! The defaults and the checks with which the image and the Debian package stand in for an etcd (`--packaging`).
//!
//! Operators replace an etcd by swapping its image or its package, and keep their volumes and variables. Two rules hold then:
//!
//! - A member never starts an empty cluster beside data that the operator may have meant it to serve. It serves that data, or
//!   refuses and names the next step. `--allow-empty-start` overrides the refusal.
//! - A member never starts open although a variable asks for protection.
//!
//! | file | knows |
//! |---|---|
//! | [`image`] | the order in which the image's defaults apply |
//! | [`container`] | the paths where etcd's image, Bitnami's image and kvorum 0.4.0 keep data |
//! | [`variables`] | the variables that Bitnami's scripts read |
//! | [`kind`] | the signs of an etcd on a host |

mod container;
mod image;
mod kind;
mod refusal;
#[cfg(test)]
mod tests;
mod variables;

pub(super) use kind::Packaging;
pub use refusal::PackagingError;
