//! Compares the members in the data of an etcd with those of `--initial-cluster`.
//!
//! Like etcd, a member that starts on existing data goes by that data. The flag is often out of date: kubeadm leaves in each
//! manifest the members from when that node joined.

use std::collections::BTreeSet;

use kvorum_etcd_data::EtcdData;

use crate::config::InitialCluster;

/// The peer URLs that only one side has, each side as a value of `--initial-cluster`.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct Difference {
    pub(crate) only_in_data: String,
    pub(crate) only_in_flag: String,
}

/// Compares by peer URL, since a member that has never started has no name. None if both sides are equal, or if the flag
/// names no member.
pub(crate) fn compare(data: &EtcdData, flag: &InitialCluster) -> Option<Difference> {
    let members = data.members().values();
    let in_data: Vec<(&str, &str)> = members
        .flat_map(|member| member.peer_urls.iter().map(|url| (member.name.as_str(), url.as_str())))
        .collect();
    let in_flag: Vec<(&str, &str)> = flag
        .members()
        .flat_map(|(name, urls)| urls.iter().map(move |url| (name, url.as_str())))
        .collect();
    let only_in_data = without(&in_data, &in_flag);
    let only_in_flag = without(&in_flag, &in_data);
    let is_equal = only_in_data.is_empty() && only_in_flag.is_empty();
    (!is_equal && !in_flag.is_empty()).then_some(Difference { only_in_data, only_in_flag })
}

/// Formats the pairs of name and URL whose URL is not among `others`.
fn without(pairs: &[(&str, &str)], others: &[(&str, &str)]) -> String {
    let urls: BTreeSet<&str> = others.iter().map(|(_, url)| *url).collect();
    let rest = pairs.iter().filter(|(_, url)| !urls.contains(url));
    let mut rest: Vec<String> = rest.map(|(name, url)| format!("{name}={url}")).collect();
    rest.sort_unstable();
    rest.join(",")
}
