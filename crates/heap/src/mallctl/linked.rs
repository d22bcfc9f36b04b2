//! The calls of jemalloc.
#![expect(
    unsafe_code,
    reason = "the allocator is called through C, with types that it checks by their size only"
)]

use std::ffi::{CStr, CString, c_void};
use std::ptr;

use tikv_jemalloc_ctl::raw;
use tikv_jemalloc_sys as sys;

use super::{MallctlError, Plain};

fn named(name: &str) -> CString {
    CString::new(name).expect("names have no zero bytes")
}

fn failed(name: &str) -> impl Fn(tikv_jemalloc_ctl::Error) -> MallctlError {
    move |error| MallctlError { name: name.to_owned(), reason: error.to_string() }
}

pub(super) fn read_plain<T: Plain>(name: &str) -> Result<T, MallctlError> {
    // SAFETY: every bit pattern is a number, and the allocator refuses a value of another size.
    unsafe { raw::read::<T>(named(name).as_bytes_with_nul()) }.map_err(failed(name))
}

pub(super) fn write_plain<T: Plain>(name: &str, value: T) -> Result<(), MallctlError> {
    // SAFETY: only numbers are passed, the allocator refuses a value of another size, and its switches get 0 or 1.
    unsafe { raw::write::<T>(named(name).as_bytes_with_nul(), value) }.map_err(failed(name))
}

pub(super) fn with_argument(
    name: &str,
    argument: *mut c_void,
    bytes: usize,
) -> Result<(), MallctlError> {
    let c_name: &CStr = &named(name);
    // SAFETY: the name ends with a zero byte. The argument is null or points to `bytes` bytes that live until the call
    // returns, and the allocator keeps none of them.
    let code =
        unsafe { sys::mallctl(c_name.as_ptr(), ptr::null_mut(), ptr::null_mut(), argument, bytes) };
    if code == 0 {
        return Ok(());
    }
    let reason = std::io::Error::from_raw_os_error(code).to_string();
    Err(MallctlError { name: name.to_owned(), reason })
}
