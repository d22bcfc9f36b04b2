//! The output formats of etcdutl.

use clap::ValueEnum;

/// The value of `--write-out`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum SnapshotOutput {
    Simple,
    Json,
    Table,
    Fields,
}
