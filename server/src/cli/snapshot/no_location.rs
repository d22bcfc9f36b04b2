//! The commands on a location in a build without the feature `backup`.

use super::Source;
use super::new_cluster::RestoreSettings;
use super::output::SnapshotOutput;
use super::selection::LocationRequest;
use crate::cli::process::Failure;

fn refused<T>() -> Result<T, Failure> {
    Err("kvorum-server is built without the feature `backup`".into())
}

pub(crate) fn list(_: &LocationRequest, _: SnapshotOutput) -> Result<(), Failure> {
    refused()
}

pub(crate) fn restore(_: &LocationRequest, _: &RestoreSettings, _: bool) -> Result<(), Failure> {
    refused()
}

pub(crate) fn set_current(_: &LocationRequest) -> Result<(), Failure> {
    refused()
}

pub(crate) fn prune(_: &LocationRequest, _: bool) -> Result<(), Failure> {
    refused()
}

pub(crate) fn source(_: &LocationRequest) -> Result<Source, Failure> {
    refused()
}

pub(crate) fn each_state(
    _: &LocationRequest,
    _: &mut dyn FnMut(String, Source) -> Result<(), Failure>,
) -> Result<(), Failure> {
    refused()
}
