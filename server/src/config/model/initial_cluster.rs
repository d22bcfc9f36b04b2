//! The initial members of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use kvorum_peer::url::{ServerUrl, UrlError};
use kvorum_types::{ClusterId, MemberId};

use super::identity::{cluster_id, member_id};

/// The initial members and their peer URLs: `a=http://10.0.0.1:2380,b=http://10.0.0.2:2380`.
///
/// - A name that is given several times has all the URLs given with it, sorted.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct InitialCluster {
    members: BTreeMap<String, Vec<ServerUrl>>,
}

impl InitialCluster {
    /// A cluster with a single member.
    pub(crate) fn of_one(name: &str, peer_urls: Vec<ServerUrl>) -> InitialCluster {
        InitialCluster { members: BTreeMap::from([(name.to_owned(), peer_urls)]) }
    }

    /// A cluster of these members.
    pub fn new(members: impl IntoIterator<Item = (String, Vec<ServerUrl>)>) -> InitialCluster {
        InitialCluster { members: members.into_iter().collect() }
    }

    /// Names and peer URLs of the members, sorted by name.
    pub(crate) fn members(&self) -> impl Iterator<Item = (&str, &[ServerUrl])> {
        self.members.iter().map(|(name, urls)| (name.as_str(), urls.as_slice()))
    }

    /// The peer URLs of the member with this name.
    pub(crate) fn urls_of(&self, name: &str) -> Option<&[ServerUrl]> {
        self.members.get(name).map(Vec::as_slice)
    }

    /// The id of each member, by name.
    #[doc(hidden)]
    pub fn member_ids(&self, token: &str) -> BTreeMap<String, MemberId> {
        let id = |urls: &[ServerUrl]| {
            let urls: Vec<&str> = urls.iter().map(ServerUrl::as_str).collect();
            member_id(&urls, token, None)
        };
        self.members.iter().map(|(name, urls)| (name.clone(), id(urls))).collect()
    }

    /// The id of the cluster.
    pub(crate) fn cluster_id(&self, token: &str) -> ClusterId {
        let ids: Vec<MemberId> = self.member_ids(token).into_values().collect();
        cluster_id(&ids)
    }

    /// True if two members, or one, have the same URL twice.
    pub(crate) fn has_repeated_url(&self) -> bool {
        let mut seen = BTreeSet::new();
        self.members.values().flatten().any(|url| !seen.insert(url))
    }
}

impl fmt::Display for InitialCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = self.members.iter().map(|(name, urls)| pairs(name, urls));
        f.write_str(&pairs.collect::<Vec<_>>().join(","))
    }
}

impl FromStr for InitialCluster {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<InitialCluster, UrlError> {
        let mut members: BTreeMap<String, Vec<ServerUrl>> = BTreeMap::new();
        for pair in text.split(',').filter(|pair| !pair.is_empty()) {
            let (name, url) = pair.split_once('=').unwrap_or((pair, ""));
            let url = url.parse().map_err(|error| match error {
                UrlError::Missing => UrlError::Scheme(pair.to_owned()),
                other => other,
            })?;
            members.entry(name.to_owned()).or_default().push(url);
        }
        members.values_mut().for_each(|urls| urls.sort());
        Ok(InitialCluster { members })
    }
}

/// One member in the syntax of `--initial-cluster`.
pub(crate) fn pairs(name: &str, urls: &[ServerUrl]) -> String {
    urls.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(",")
}
