//! The feature gates of etcd 3.6 and later: `--feature-gates InitialCorruptCheck=true,CompactHashCheck=true`.

use std::net::IpAddr;

use kvorum_peer::url::ServerUrl;

use crate::config::error::{BadValue, ConfigError};
use crate::config::flags::settings::{Diagnostics, Settings, parse_switch};

const FLAG: &str = "feature-gates";

/// Gates that turn on a check which kvorum has.
const INITIAL_CHECK: &str = "InitialCorruptCheck";
const COMPACTION_CHECK: &str = "CompactHashCheck";

/// The gate that binds connections to peers to the advertised address.
const LOCAL_ADDRESS: &str = "SetMemberLocalAddr";

/// The gate that lets an overloaded etcd admit more revocations of leases than other writes.
const PRIORITY: &str = "PriorityRequest";

/// Gates that turn on all those of their stage. The gates above are alpha.
const ALL_ALPHA: &str = "AllAlpha";
const ALL_BETA: &str = "AllBeta";

/// Gates for which nothing needs doing, whatever their value.
const IDLE: [&str; 5] = [
    "FastLeaseKeepAlive",
    "LeaseCheckpoint",
    "LeaseCheckpointPersist",
    "StopGRPCServiceOnDefrag",
    "TxnModeWriteWithSharedBuffer",
];

const KNOWN: &str = "AllAlpha, AllBeta, CompactHashCheck, FastLeaseKeepAlive, InitialCorruptCheck, LeaseCheckpoint, \
                     LeaseCheckpointPersist, PriorityRequest, SetMemberLocalAddr, StopGRPCServiceOnDefrag, \
                     TxnModeWriteWithSharedBuffer, each with =true or =false";

/// The gates that are set.
#[derive(Debug, Default, Eq, PartialEq)]
pub(crate) struct Gates {
    pub(crate) compaction_check: bool,
    pub(crate) initial_check: bool,
    sets_local_address: bool,
    wants_priority: bool,
    /// Gates without effect, as they were given.
    idle: Vec<String>,
}

impl Gates {
    /// The address to connect to peers from: the first advertised IP address that is neither loopback nor unspecified.
    pub(crate) fn local_address(
        &self,
        advertised: &[ServerUrl],
        diagnostics: &mut Diagnostics,
    ) -> Option<IpAddr> {
        if !self.sets_local_address {
            return None;
        }
        let mut addresses = advertised.iter().filter_map(|url| url.host().parse::<IpAddr>().ok());
        let found = addresses.find(|address| !address.is_loopback() && !address.is_unspecified());
        if found.is_none() {
            let reason = "--initial-advertise-peer-urls has no IP address other than loopback";
            diagnostics.ignore(&format!("--{FLAG} {LOCAL_ADDRESS}"), reason);
        }
        found
    }

    pub(crate) fn add_diagnostics(self, diagnostics: &mut Diagnostics) {
        if self.wants_priority {
            let reason = "all writes of clients share one limit";
            diagnostics.ignore(&format!("--{FLAG} {PRIORITY}"), reason);
        }
        let note =
            |gate| format!("--{FLAG} {gate} needs nothing: kvorum works without this switch");
        diagnostics.notes.extend(self.idle.into_iter().map(note));
    }
}

pub(crate) fn read(settings: &Settings) -> Result<Gates, ConfigError> {
    let given = settings.read(FLAG, |text| {
        let pairs = text.split(',').map(str::trim).filter(|pair| !pair.is_empty());
        pairs.map(parse).collect::<Result<Vec<_>, _>>()
    })?;
    let given = given.unwrap_or_default();
    let value = |name| given.iter().rev().find(|(gate, _)| *gate == name).map(|(_, on)| *on);
    let all_alpha = value(ALL_ALPHA).unwrap_or(false);
    let idle = given.iter().filter(|(gate, _)| IDLE.contains(gate));
    Ok(Gates {
        compaction_check: value(COMPACTION_CHECK).unwrap_or(all_alpha),
        initial_check: value(INITIAL_CHECK).unwrap_or(all_alpha),
        sets_local_address: value(LOCAL_ADDRESS).unwrap_or(all_alpha),
        wants_priority: value(PRIORITY).unwrap_or(false),
        idle: idle.map(|(gate, on)| format!("{gate}={on}")).collect(),
    })
}

fn parse(pair: &str) -> Result<(&'static str, bool), BadValue> {
    let (name, value) = pair.split_once('=').ok_or(BadValue::Choice(KNOWN))?;
    let known = [INITIAL_CHECK, COMPACTION_CHECK, ALL_ALPHA, ALL_BETA].into_iter();
    let mut known = known.chain(IDLE).chain([LOCAL_ADDRESS, PRIORITY]);
    let gate = known.find(|known| *known == name.trim()).ok_or(BadValue::Choice(KNOWN))?;
    Ok((gate, parse_switch(value.trim())?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::flags::table::find;

    fn read_gates(value: &str) -> Result<Gates, ConfigError> {
        let mut settings = Settings::default();
        settings.set_from_flag(find(FLAG).unwrap(), value.to_owned());
        read(&settings)
    }

    #[test]
    fn gates_turn_on_checks_and_others_are_noted() {
        let gates = read_gates("InitialCorruptCheck=true, LeaseCheckpoint=true").unwrap();
        assert!(gates.initial_check && !gates.compaction_check);
        assert_eq!(gates.idle, ["LeaseCheckpoint=true"]);
        let gates = read_gates("AllAlpha=true,CompactHashCheck=false").unwrap();
        assert!(gates.initial_check && !gates.compaction_check);
        assert_eq!(read_gates("SetMemberLocalAddr=false,").unwrap(), Gates::default());
    }

    #[test]
    fn the_local_address_is_the_first_advertised_one_of_a_network() {
        let address = |gates: &str, urls: &str| {
            let (urls, mut diagnostics) =
                (ServerUrl::parse_list(urls).unwrap(), Diagnostics::default());
            let address = read_gates(gates).unwrap().local_address(&urls, &mut diagnostics);
            (address.map(|address| address.to_string()), diagnostics.warnings.len())
        };
        let urls = "http://0.0.0.0:1,http://127.0.0.1:1,http://192.0.2.1:1,http://a:1";
        for gates in ["SetMemberLocalAddr=true", "AllAlpha=true"] {
            assert_eq!(address(gates, urls), (Some("192.0.2.1".to_owned()), 0));
            assert_eq!(address(gates, "http://[::1]:1,http://a:1"), (None, 1));
        }
        assert_eq!(address("", urls), (None, 0));
    }

    #[test]
    fn unknown_gates_are_refused() {
        let refusal = |value| read_gates(value).unwrap_err().to_string();
        for value in ["NoSuch=true", "InitialCorruptCheck", "InitialCorruptCheck=maybe"] {
            assert!(refusal(value).starts_with(&format!("invalid value {value:?}")), "{value}");
        }
    }
}
