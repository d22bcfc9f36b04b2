//! The configuration file: etcd's YAML, read into the values of flags.

pub(super) mod keys;
pub(super) mod yaml;
