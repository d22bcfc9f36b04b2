//! The description of a flag that protects data: which of its values are stricter, and where it matters.

/// The protection that a flag gives.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Protection {
    pub(crate) stricter: Stricter,
    pub(crate) scope: Scope,
}

/// The values of a flag that ask for more protection than the value in effect.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Stricter {
    /// Every other value, except the default and those that turn the flag off. Two files or two lists of names have no order, so
    /// each may admit somebody whom the other refuses.
    Set,
    /// Off: the flag is a switch that turns a check off.
    Off,
    /// A higher number or version.
    Higher,
    /// A lower number, except zero.
    Lower,
    /// URLs with TLS in place of those without.
    Https,
    /// Tokens that no password gets: none at all, or JWTs that only others sign.
    NoLogins,
}

/// The members on which a flag makes a difference.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Scope {
    Always,
    /// Those with a TLS URL for clients or metrics.
    ClientTls,
    /// Those with a TLS URL for peers.
    PeerTls,
    /// Those with either.
    AnyTls,
    /// Those that do not demand certificates of peers already, by a TLS URL and a trusted CA.
    UncheckedPeers,
    /// Those that upload backups.
    Backups,
}
