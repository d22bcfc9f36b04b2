//! Lets a running cluster switch TLS between its members on or off.
//!
//! Members call each other at their listed URLs, so a URL may say `https` only once all have TLS files, and a port may refuse plain
//! connections only once its URL says `https`:
//!
//! | step | mode | the peer port accepts | the member advertises |
//! |---|---|---|---|
//! | 0 | [`TlsMode::Off`] | plain | `http` |
//! | 1 | [`TlsMode::Allowed`] | both | `http` |
//! | 2 | [`TlsMode::Allowed`] | both | `https` |
//! | 3 | [`TlsMode::Required`] | TLS | `https` |
//!
//! Open connections hide a mistake until the last member has restarted, and then no quorum is left to take it back. So the autopilot
//! lists a member's `https` URLs only after a trial, and the member is not ready before ([`Wait`]). That halts a rolling update.

use std::fmt;

use kvorum_types::{MemberId, without_scheme};

/// The use of TLS between one member and its peers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TlsMode {
    /// It has no TLS files, and cannot call an `https` URL.
    Off,
    /// It calls any URL, and accepts plain connections.
    Allowed,
    /// It calls any URL, and accepts only connections with TLS.
    Required,
}

/// True if only a member with TLS files can call one with these URLs.
pub fn needs_tls(urls: &[String]) -> bool {
    !urls.is_empty() && urls.iter().all(|url| is_tls(url))
}

/// True if listing the `advertised` URLs in place of the `listed` ones would lock out the members without TLS files.
pub fn switches_on(listed: &[String], advertised: &[String]) -> bool {
    needs_tls(advertised) && !needs_tls(listed)
}

/// The reason why a member is not listed with the `https` URLs that it advertises.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Wait {
    /// The autopilot has found no obstacle yet.
    Pending,
    /// This peer has no TLS files.
    PeerLacksTls(MemberId),
    /// A certificate was refused in a trial connection.
    Certificate {
        /// The URL that was called.
        url: String,
        /// The error of the handshake.
        reason: String,
    },
    /// It has no autopilot, and refuses the plain connections that its listed URLs ask for.
    NotUpdated,
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("its https peer URLs are not listed yet")?;
        match self {
            Wait::Pending => Ok(()),
            Wait::PeerLacksTls(peer) => {
                write!(
                    f,
                    ": member {peer} has no TLS files; let all members listen on both http and https first"
                )
            }
            Wait::Certificate { url, reason } => {
                write!(f, ": a call to {url} fails: {reason}; correct the certificate files")
            }
            Wait::NotUpdated => f.write_str(": run `kvorumctl member update` with them"),
        }
    }
}

/// The reason why a member is not ready, if it has one. `autopilot` is the result of the last trial; `None` without autopilot.
pub fn wait(
    mode: TlsMode,
    listed: &[String],
    advertised: &[String],
    autopilot: Option<Wait>,
) -> Option<Wait> {
    let is_unreachable = mode == TlsMode::Required && !listed.iter().any(|url| is_tls(url));
    autopilot
        .or(is_unreachable.then_some(Wait::NotUpdated))
        .filter(|_| switches_on(listed, advertised))
}

/// The URL at which a member that is listed with this one would accept TLS. `None` for a Unix socket, which cannot serve both.
pub fn with_tls(url: &str) -> Option<String> {
    match url.strip_prefix("http://") {
        Some(address) => Some(format!("https://{address}")),
        None => is_tls(url).then(|| url.to_owned()),
    }
}

/// The URLs at which to call a member, of these in their order of preference. A member that requires TLS never falls back from TLS to
/// a plain connection at the same address, which an outdated `--initial-cluster` would make it do.
pub fn callable(mode: TlsMode, urls: Vec<String>) -> Vec<String> {
    let mut callable: Vec<String> = Vec::new();
    for url in urls {
        let is_tls_twin =
            |other: &String| is_tls(other) && without_scheme(other) == without_scheme(&url);
        if mode != TlsMode::Required || !callable.iter().any(is_tls_twin) {
            callable.push(url);
        }
    }
    callable
}

fn is_tls(url: &str) -> bool {
    url.split_once(':').is_some_and(|(scheme, _)| {
        ["https", "unixs"].iter().any(|tls| scheme.eq_ignore_ascii_case(tls))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn urls(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn only_the_loss_of_the_last_plain_url_locks_members_out() {
        for (listed, advertised, locks_out) in [
            ("http://a:1", "https://a:1", true),
            ("http://a:1 https://a:2", "https://a:2", true),
            ("unix://a", "unixs://a", true),
            ("http://a:1", "http://a:1 https://a:2", false),
            ("https://a:1", "https://b:1", false),
            ("https://a:1", "http://a:1", false),
        ] {
            assert_eq!(switches_on(&urls(listed), &urls(advertised)), locks_out, "{listed}");
        }
    }

    #[test]
    fn a_member_waits_for_its_autopilot_or_if_it_refuses_all_its_listed_urls() {
        use TlsMode::{Allowed, Required};
        let pending = || Some(Wait::Pending);
        for (mode, listed, advertised, autopilot, expected) in [
            (Allowed, "http://a:1", "https://a:1", pending(), pending()),
            (Required, "https://a:1", "https://b:1", pending(), None),
            (Required, "http://a:1", "https://a:1", None, Some(Wait::NotUpdated)),
            (Allowed, "http://a:1", "https://a:1", None, None),
            (Required, "http://a:1 https://a:2", "https://a:2", None, None),
            // A proxy adds TLS in front of it.
            (Required, "http://a:1", "http://a:1", None, None),
        ] {
            let found = wait(mode, &urls(listed), &urls(advertised), autopilot);
            assert_eq!(found, expected, "{mode:?} {listed} {advertised}");
        }
    }

    #[test]
    fn a_member_that_requires_tls_does_not_fall_back_to_plain_at_the_same_address() {
        for (mode, known, called) in [
            (TlsMode::Required, "https://a:1 http://a:1", "https://a:1"),
            (TlsMode::Required, "http://a:1 https://a:1", "http://a:1 https://a:1"),
            (TlsMode::Required, "https://a:1 http://b:1", "https://a:1 http://b:1"),
            (TlsMode::Off, "https://a:1 http://a:1", "https://a:1 http://a:1"),
        ] {
            assert_eq!(callable(mode, urls(known)), urls(called), "{mode:?} {known}");
        }
    }
}
