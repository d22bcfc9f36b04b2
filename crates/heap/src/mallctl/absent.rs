//! A build without jemalloc, in which every call fails.

use std::ffi::c_void;

use super::{MallctlError, Plain};

pub(super) fn read_plain<T: Plain>(name: &str) -> Result<T, MallctlError> {
    Err(absent(name))
}

pub(super) fn write_plain<T: Plain>(name: &str, _: T) -> Result<(), MallctlError> {
    Err(absent(name))
}

pub(super) fn with_argument(name: &str, _: *mut c_void, _: usize) -> Result<(), MallctlError> {
    Err(absent(name))
}

fn absent(name: &str) -> MallctlError {
    MallctlError { name: name.to_owned(), reason: "the feature `jemalloc` is off".to_owned() }
}
