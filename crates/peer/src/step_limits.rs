//! The time limits for the steps that open a connection.
//!
//! A connection takes up to four round trips. One deadline for all of them would either fail on a distant peer, or wait long for
//! a dead one. So each step has a limit of its own, which begins when the step before it has succeeded.

use std::time::Duration;

/// The time after which TCP sends a lost SYN again (RFC 6298).
const SYN_RETRANSMISSION: Duration = Duration::from_secs(1);

/// The limits, derived from the time that one round trip may take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StepLimits {
    round_trip: Duration,
    connect: Duration,
}

impl StepLimits {
    /// The limits for the default election timeout. Questions that are not urgent never get shorter ones.
    pub(crate) const DEFAULT: StepLimits = StepLimits::new(Duration::from_secs(1));

    /// The limit for resolving a name, which does not depend on the distance to the peer.
    pub(crate) const RESOLVE: Duration = Duration::from_secs(2);

    pub(crate) const fn new(round_trip: Duration) -> StepLimits {
        StepLimits { round_trip, connect: round_trip }
    }

    /// These limits, for the requests of a joining member. It exits if no peer answers, so one lost packet must not fail it.
    pub(crate) fn for_joining(self) -> StepLimits {
        let limits = self.at_least_default();
        StepLimits { connect: limits.connect.saturating_add(SYN_RETRANSMISSION), ..limits }
    }

    /// These limits, or the default ones if those are longer.
    pub(crate) fn at_least_default(self) -> StepLimits {
        StepLimits::new(self.round_trip.max(StepLimits::DEFAULT.round_trip))
    }

    /// The limit for one round trip.
    pub(crate) const fn round_trip(self) -> Duration {
        self.round_trip
    }

    /// The limit for the TCP handshake with one address.
    pub(crate) const fn connect(self) -> Duration {
        self.connect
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
