//! Plain HTTP on the client port: health, version and metrics, for load balancers, kubelets and operators, and the JSON
//! [`gateway`] for clients without gRPC.
//!
//! | path | answer |
//! |---|---|
//! | `/health` | JSON, 200 or 503; `?serializable=true` checks only this member, `?exclude=<alarm>` ignores an alarm |
//! | `/livez`, `/readyz` | text, 200 or 503; `?verbose` lists the checks, `?exclude=<check>` skips one |
//! | `/livez/<check>`, `/readyz/<check>` | a single check |
//! | `/version` | JSON |
//! | `/metrics` | Prometheus text, or OpenMetrics if requested; 503 if too many scrapes are pending |
//! | `/debug/vars` | JSON: the command line without its secrets, and the process id |
//! | `/debug/pprof/...` | [`profiles`] of the process, with `--enable-pprof` |
//! | `/v3/...` | etcd's API as JSON |
//! | `/console/` | a page for operators, with `--console` |
//!
//! A member that still opens its data answers only the health checks: it is alive, and not ready.
//!
//! Paths, bodies and status codes are etcd's. For the sake of load balancers, `OPTIONS` is answered on any path, `HEAD`
//! wherever `GET` is, and repeated or trailing slashes are ignored.

mod accept;
mod access;
mod checks;
#[cfg(feature = "console")]
mod console;
#[cfg(feature = "gateway")]
mod gateway;
mod health;
mod opening;
mod paths;
#[cfg(feature = "pprof")]
mod profiles;
mod query;
mod respond;
mod router;

pub(crate) mod fuzz;

pub(crate) use opening::{answer_early, too_early};
pub(crate) use router::{answer, answer_scrape, only_grpc};
