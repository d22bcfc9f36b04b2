//! Typed access to the allocator's values by name, through `mallctl`.

#[cfg(not(feature = "jemalloc"))]
mod absent;
#[cfg(feature = "jemalloc")]
mod linked;

use std::ffi::{CString, c_char};
use std::path::Path;
use std::ptr;

#[cfg(not(feature = "jemalloc"))]
use self::absent::{read_plain, with_argument, write_plain};
#[cfg(feature = "jemalloc")]
use self::linked::{read_plain, with_argument, write_plain};

/// The arena index that means all arenas.
pub(crate) const ALL_ARENAS: usize = 4096;

/// The error when the allocator refuses a value or does not know a name.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the allocator refused {name}: {reason}")]
pub struct MallctlError {
    /// The name that was read, written or called.
    pub(crate) name: String,
    /// The allocator's error text.
    pub(crate) reason: String,
}

/// A value that can be changed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Value {
    /// An on/off switch.
    Switch(bool),
    /// A signed number of the machine's word size.
    Signed(isize),
}

/// Access to the allocator's settings. Tests have an implementation that fails on request.
pub(crate) trait Knobs {
    /// Reads a value of the same type as `like`.
    fn read(&self, name: &str, like: Value) -> Result<Value, MallctlError>;
    /// Writes a value.
    fn write(&self, name: &str, value: Value) -> Result<(), MallctlError>;
    /// The indexes of all existing arenas.
    fn arenas(&self) -> Result<Vec<u32>, MallctlError>;
    /// False if the allocator was built without background threads, as on macOS. It then lacks their switch.
    fn has_background_threads(&self) -> bool {
        self.read("background_thread", Value::Switch(false)).is_ok()
    }
}

/// The allocator that is linked into the process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Jemalloc;

impl Knobs for Jemalloc {
    fn read(&self, name: &str, like: Value) -> Result<Value, MallctlError> {
        Ok(match like {
            Value::Switch(_) => Value::Switch(read_switch(name)?),
            Value::Signed(_) => Value::Signed(read_signed(name)?),
        })
    }

    fn write(&self, name: &str, value: Value) -> Result<(), MallctlError> {
        match value {
            Value::Switch(value) => write_plain(name, u8::from(value)),
            Value::Signed(value) => write_plain(name, value),
        }
    }

    fn arenas(&self) -> Result<Vec<u32>, MallctlError> {
        initialised_arenas()
    }
}

/// Integers, for which every bit pattern the allocator writes is valid.
trait Plain: Copy {}
impl Plain for u8 {}
impl Plain for u32 {}
impl Plain for u64 {}
impl Plain for usize {}
impl Plain for isize {}

pub(crate) fn read_switch(name: &str) -> Result<bool, MallctlError> {
    Ok(read_plain::<u8>(name)? != 0)
}

pub(crate) fn read_signed(name: &str) -> Result<isize, MallctlError> {
    read_plain(name)
}

/// Reads a size in bytes or pages.
pub(crate) fn read_size(name: &str) -> Result<u64, MallctlError> {
    Ok(read_plain::<usize>(name)? as u64)
}

/// Reads a C `unsigned`.
pub(crate) fn read_count(name: &str) -> Result<u32, MallctlError> {
    read_plain(name)
}

/// Reads a number that has 64 bits on every machine.
pub(crate) fn read_wide(name: &str) -> Result<u64, MallctlError> {
    read_plain(name)
}

/// Makes the allocator update its statistics.
pub(crate) fn refresh() -> Result<(), MallctlError> {
    write_plain("epoch", 1_u64)
}

/// Returns the existing arenas. This updates the allocator's statistics first, because otherwise the list would date
/// from the last update.
pub(crate) fn initialised_arenas() -> Result<Vec<u32>, MallctlError> {
    refresh()?;
    let mut found = Vec::new();
    for index in 0..read_count("arenas.narenas")? {
        if read_switch(&format!("arena.{index}.initialized"))? {
            found.push(index);
        }
    }
    Ok(found)
}

/// Runs a command that has neither a value nor a result.
pub(crate) fn call(name: &str) -> Result<(), MallctlError> {
    with_argument(name, ptr::null_mut(), 0)
}

/// Makes the profiler write its samples to a file.
pub(crate) fn dump_profile(path: &Path) -> Result<(), MallctlError> {
    let path = CString::new(path.as_os_str().as_encoded_bytes()).map_err(|_| MallctlError {
        name: "prof.dump".to_owned(),
        reason: "the file's name has a zero byte".to_owned(),
    })?;
    let mut text: *const c_char = path.as_ptr();
    with_argument("prof.dump", (&raw mut text).cast(), size_of::<*const c_char>())
}
