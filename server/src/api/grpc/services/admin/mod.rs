//! The services that etcd lacks: the package `kvorum.admin.v1`.

pub(crate) mod disk;
pub(crate) mod doctor;
pub(crate) mod heap;
pub(crate) mod history;
pub(crate) mod location;
pub(crate) mod migration;
pub(crate) mod privileges;
pub(crate) mod space;
