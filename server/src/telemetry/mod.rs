//! The reports of a member: logs, metrics, traces, slow requests and the progress of a start.
//!
//! Lower folders keep their own statistics, and the metrics page reads them.
//!
//! It may use `tasks`, `limits` and `config`.

pub(crate) mod dispatch;
pub(crate) mod logging;
pub(crate) mod metrics;
pub(crate) mod printable;
pub(crate) mod slow_requests;
pub(crate) mod start_progress;
pub(crate) mod traces;
