//! The time limits for the steps that open a connection.
//!
//! A connection takes up to four round trips. One deadline for all of them would either fail on a distant peer, or wait long for
//! a dead one. So each step has a limit of its own, which begins when the step before it has succeeded.

use std::time::Duration;

/// The limits, derived from the time that one round trip may take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StepLimits {
    round_trip: Duration,
}

impl StepLimits {
    /// The limits for a process that is no member yet, and for questions that are not urgent.
    pub(crate) const DEFAULT: StepLimits = StepLimits::new(Duration::from_secs(1));

    /// The limit for resolving a name, which does not depend on the distance to the peer.
    pub(crate) const RESOLVE: Duration = Duration::from_secs(2);

    pub(crate) const fn new(round_trip: Duration) -> StepLimits {
        StepLimits { round_trip }
    }

    /// These limits, or the default ones if those are longer.
    pub(crate) fn at_least_default(self) -> StepLimits {
        StepLimits::new(self.round_trip.max(StepLimits::DEFAULT.round_trip))
    }

    /// The limit for the TCP handshake with one address.
    pub(crate) const fn connect(self) -> Duration {
        self.round_trip
    }

    /// The limit for the TLS handshake, which takes two round trips in TLS 1.2.
    pub(crate) const fn tls(self) -> Duration {
        self.round_trip.saturating_mul(2)
    }

    /// The limit for kvorum's handshake: one round trip, and the callee's lookups of the names in a certificate.
    pub(crate) const fn handshake(self) -> Duration {
        self.round_trip.saturating_mul(2)
    }

    /// The limit for the callee's side of both handshakes.
    pub(crate) const fn accept(self) -> Duration {
        self.tls().saturating_add(self.handshake())
    }
}
