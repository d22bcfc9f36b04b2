//! Settings that an operator has written, and that the member does not apply.

use super::table::Flag;

/// A setting that is not applied. If it asks for protection, the member does not start.
#[derive(Debug)]
pub(crate) struct UnusedSetting {
    /// The flag, the variable, or the key with its section.
    pub(crate) name: String,
    /// The name, after the file and the line if it has one.
    pub(crate) source: String,
    /// The flag that it was meant to set. `None`: it is like no flag.
    pub(crate) flag: Option<&'static Flag>,
    pub(crate) value: String,
    pub(crate) cause: Cause,
}

/// The reason why a setting is not applied.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Cause {
    /// A flag or a variable of etcd beside a configuration file.
    BesideFile,
    /// A key at the top level that belongs into a section.
    WrongSection,
    /// A key that a later line sets again.
    Repeated,
    /// A key after the end of the file's first YAML document.
    LaterDocument,
    UnknownKey,
    UnknownVariable,
}
