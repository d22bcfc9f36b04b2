//! The flags that name the member which a restore or a migration creates.

use clap::Args;

use crate::config::flags::settings::Settings;
use crate::config::{ConfigError, MemberConfig};

/// The flags of a member that say who and where it is. They mean the same as at its start, so `config` checks the values.
#[derive(Args, Debug)]
pub(super) struct NewMember {
    /// The name of the new member; by default `default`
    #[arg(long)]
    name: Option<String>,
    /// The data directory to create; by default NAME.kvorum
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// All members of the new cluster; by default only this one
    #[arg(long, value_name = "NAME=URL,...")]
    pub(super) initial_cluster: Option<String>,
    /// The token that distinguishes clusters with the same addresses
    #[arg(long, value_name = "TOKEN", allow_hyphen_values = true)]
    initial_cluster_token: Option<String>,
    /// The URLs at which the other members reach this one
    #[arg(long, value_name = "URL,...")]
    initial_advertise_peer_urls: Option<String>,
}

impl NewMember {
    /// The settings of the member. Without `wal_dir`, its log is in the data directory.
    pub(super) fn config(
        &self,
        wal_dir: &Option<String>,
    ) -> Result<Box<MemberConfig>, ConfigError> {
        let settings = Settings::of_flags(self.values().into_iter().chain([("wal-dir", wal_dir)]));
        MemberConfig::read_identity(&settings).map(Box::new)
    }

    /// The flags that were given, as the command line of a member has them.
    pub(super) fn flags(&self) -> impl Iterator<Item = String> {
        let values = self.values().into_iter();
        values.filter_map(|(flag, value)| value.as_ref().map(|value| format!("--{flag}={value}")))
    }

    fn values(&self) -> [(&'static str, &Option<String>); 5] {
        [
            ("name", &self.name),
            ("data-dir", &self.data_dir),
            ("initial-cluster", &self.initial_cluster),
            ("initial-cluster-token", &self.initial_cluster_token),
            ("initial-advertise-peer-urls", &self.initial_advertise_peer_urls),
        ]
    }
}
