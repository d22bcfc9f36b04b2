//! The peer URLs at which the cluster has or has had a member, saved in the member's directory.
//!
//! Machines at these URLs may come back empty, with a list of initial members that names none of today's (`announcements`).
//! A newcomer inherits the URLs when it joins, so they outlast every member that has seen them.
//!
//! A member that is forced to form a cluster of its own forgets them, and stops calling those of its settings: it may be a
//! copy, and they the original's.

use kvorum_policy::membership::tls_switch::address_of;

/// The most URLs of former members. The oldest half stays, because the initial members are among those.
const FORMER_URLS_MAX: usize = 16;

/// The URLs that a member knows.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct KnownUrls {
    /// The oldest first.
    pub(crate) urls: Vec<String>,
    /// True if this member was forced.
    pub(crate) is_forced: bool,
}

impl KnownUrls {
    /// Adds the URLs of the present members, and drops those of former members beyond the limit.
    pub(super) fn update(&mut self, present: &[String]) {
        for url in present {
            if self.urls.contains(url) {
                continue;
            }
            // A member that has switched TLS on or off has not left its address.
            let is_superseded =
                |old: &&mut String| address_of(old) == address_of(url) && !present.contains(old);
            match self.urls.iter_mut().find(is_superseded) {
                Some(old) => old.clone_from(url),
                None => self.urls.push(url.clone()),
            }
        }
        let former = self.urls.iter().filter(|url| !present.contains(url));
        let excess = former.clone().count().saturating_sub(FORMER_URLS_MAX);
        let dropped: Vec<String> = former.skip(FORMER_URLS_MAX / 2).take(excess).cloned().collect();
        self.urls.retain(|url| !dropped.contains(url));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn urls(numbers: impl IntoIterator<Item = u32>) -> Vec<String> {
        numbers.into_iter().map(|number| format!("http://m{number}")).collect()
    }

    #[test]
    fn the_first_and_the_latest_former_members_are_remembered() {
        let mut list = KnownUrls::default();
        (0..100).for_each(|first| list.update(&urls(first..first + 3)));
        assert_eq!(list.urls, urls((0..8).chain(91..102)));
    }

    #[test]
    fn a_url_with_another_scheme_takes_the_place_of_the_old_one() {
        let mut list = KnownUrls { urls: urls(1..4), is_forced: false };
        list.update(&["https://m2".to_owned(), "http://m3".to_owned()]);
        assert_eq!(list.urls, ["http://m1", "https://m2", "http://m3"]);
    }
}
