//! The migration from etcd to kvorum, and back.
//!
//! | module | does | called by |
//! |---|---|---|
//! | [`etcd_data`] | opens and converts an etcd's data, also in place | a member's start, restores, and the commands below |
//! | `conversion` | sets the alarms and leases of converted data, and shows the progress | the commands below |
//! | `access` | holds the URLs and credentials of a running cluster | `live`, `replace_etcd` |
//! | `offline` | converts a data directory or a backup | `kvorum migrate --from PATH` |
//! | `live` | replays a running etcd and takes over, or hands over to one | `kvorum migrate --from URL`, `kvorum migrate back` |
//! | [`relay`] | holds the etcd to which requests are passed on meanwhile | `api`, for each request |
//! | `replace_etcd` | replaces the etcd service of a host | `kvorum replace-etcd` |
//!
//! The decisions are pure functions in [`kvorum_policy::migration`], and [`kvorum_etcd_data`] reads and writes etcd's files.
//!
//! It may use `net`, `telemetry`, `tasks`, `storage`, `config` and `platform`.

#[cfg(feature = "cli")]
pub(crate) mod access;
#[cfg(feature = "cli")]
pub(crate) mod conversion;
pub(crate) mod etcd_data;
#[cfg(feature = "cli")]
pub(crate) mod live;
#[cfg(feature = "cli")]
pub(crate) mod offline;
pub(crate) mod relay;
#[cfg(feature = "cli")]
pub(crate) mod replace_etcd;
