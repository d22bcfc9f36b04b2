//! The commands on a location in a build without the feature `backup`.

use super::Source;
use crate::config::{LocationCommand, RestoreArguments, SnapshotOutput};

fn refused<T>() -> Result<T, String> {
    Err("kvorum-server is built without the feature `backup`".to_owned())
}

pub(super) fn list(_: &LocationCommand, _: SnapshotOutput) -> Result<(), String> {
    refused()
}

pub(super) fn restore(_: &LocationCommand, _: &RestoreArguments) -> Result<(), String> {
    refused()
}

pub(super) fn prune(_: &LocationCommand, _: bool) -> Result<(), String> {
    refused()
}

pub(super) fn source(_: &LocationCommand) -> Result<Source, String> {
    refused()
}

pub(in crate::cli) fn each_state(
    _: &LocationCommand,
    _: &mut dyn FnMut(String, Source) -> Result<(), String>,
) -> Result<(), String> {
    refused()
}
