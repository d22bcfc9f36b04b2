//! The commands on a location in a build without the feature `backup`.

use super::Source;
use crate::cli::process::Failure;
use crate::config::{LocationCommand, RestoreArguments, SnapshotOutput};

fn refused<T>() -> Result<T, Failure> {
    Err("kvorum-server is built without the feature `backup`".into())
}

pub(crate) fn list(_: &LocationCommand, _: SnapshotOutput) -> Result<(), Failure> {
    refused()
}

pub(crate) fn restore(_: &LocationCommand, _: &RestoreArguments) -> Result<(), Failure> {
    refused()
}

pub(crate) fn set_current(_: &LocationCommand) -> Result<(), Failure> {
    refused()
}

pub(crate) fn prune(_: &LocationCommand, _: bool) -> Result<(), Failure> {
    refused()
}

pub(crate) fn source(_: &LocationCommand) -> Result<Source, Failure> {
    refused()
}

pub(crate) fn each_state(
    _: &LocationCommand,
    _: &mut dyn FnMut(String, Source) -> Result<(), Failure>,
) -> Result<(), Failure> {
    refused()
}
