//! Warnings about slow requests, in etcd's words.

use std::time::{Duration, Instant};

use kvorum_consensus::{Observation, RepeatLimit};
use kvorum_peer::clock;
use tracing::warn;

use crate::config::SlowRequests as Limits;

/// Maximum length of a request in a warning.
const REQUEST_CHARS_MAX: usize = 200;

/// Services whose calls may take as long as they like: they wait for other clients.
const WAITING: [&str; 2] = ["/v3lockpb.", "/v3electionpb."];

/// Compares requests with the limits of the configuration.
pub(crate) struct SlowRequests {
    limits: Limits,
    /// On a slow disk every request is slow.
    warnings: RepeatLimit,
}

impl SlowRequests {
    pub(crate) fn new(limits: Limits) -> SlowRequests {
        SlowRequests { limits, warnings: clock::repeat_limit() }
    }

    /// Warns of a command that took long to apply.
    pub(crate) fn observe(&self, observation: &Observation) {
        let Observation::Applied { kind, took, .. } = *observation else { return };
        if let Some(suppressed) = self.pass(kind.as_str_name(), took, self.limits.apply) {
            warn!(
                ?took,
                expected = ?self.limits.apply,
                request = kind.as_str_name(),
                suppressed,
                "apply request took too long"
            );
        }
    }

    /// Warns of a read that began at `since` and took long.
    pub(crate) fn read(&self, since: Instant, request: impl FnOnce() -> String) {
        let took = since.elapsed();
        if let Some(suppressed) = self.pass("read", took, self.limits.apply) {
            let request: String = request().chars().take(REQUEST_CHARS_MAX).collect();
            warn!(
                ?took,
                expected = ?self.limits.apply,
                prefix = "read-only range",
                request,
                suppressed,
                "apply request took too long"
            );
        }
    }

    /// Warns of a call that took long, from its request to its response.
    pub(crate) fn call(&self, method: &str, took: Duration, response_bytes: usize) {
        if took <= self.limits.call || WAITING.iter().any(|service| method.starts_with(service)) {
            return;
        }
        if let Some(suppressed) = self.pass(method, took, self.limits.call) {
            warn!(
                ?took,
                expected = ?self.limits.call,
                method,
                response_bytes,
                suppressed,
                "request stats: the call took longer than --warning-unary-request-duration"
            );
        }
    }

    /// The number of equal warnings left out since the last one, if there is to be one now.
    fn pass(&self, cause: &str, took: Duration, limit: Duration) -> Option<u64> {
        if took > limit { self.warnings.pass(cause) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_slow_requests_count_and_one_warning_of_a_kind_passes_at_a_time() {
        let limit = Duration::from_millis(100);
        let slow = SlowRequests::new(Limits { apply: limit, call: limit });
        let pass =
            |cause, milliseconds| slow.pass(cause, Duration::from_millis(milliseconds), limit);
        assert_eq!(
            [pass("a", 99), pass("a", 100), pass("a", 101), pass("b", 101), pass("a", 102)],
            [None, None, Some(0), Some(0), None]
        );
    }
}
