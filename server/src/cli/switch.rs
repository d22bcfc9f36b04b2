//! Switches that take a value, as those of etcd's tools do.

use clap::{Arg, ArgAction};

/// An attribute for the `bool` field of a switch that scripts for etcdutl may set.
pub(super) trait EtcdSwitch {
    /// Accepts `--flag=true` and `--flag=false` beside `--flag`.
    fn etcd_switch(self) -> Self;
}

impl EtcdSwitch for Arg {
    fn etcd_switch(self) -> Arg {
        self.action(ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .value_name("BOOL")
            .default_value("false")
            .default_missing_value("true")
            .hide_default_value(true)
            .hide_possible_values(true)
    }
}
