//! Members of an etcd cluster, which etcd writes as JSON.

use serde_json::Value;

/// A member of the etcd cluster.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct EtcdMember {
    /// The member's id.
    pub id: u64,
    /// The member's name. Empty for one that has never started.
    pub name: String,
    /// The URLs at which other members reach it.
    pub peer_urls: Vec<String>,
    /// True for a learner, which has no vote.
    pub is_learner: bool,
}

/// Parses a member. None if it is not what etcd writes.
pub(crate) fn parse_member(json: &[u8]) -> Option<EtcdMember> {
    let value: Value = serde_json::from_slice(json).ok()?;
    member_of(value.get("id")?.as_u64()?, &value, &value)
}

/// Parses a member from its two values in the store of the v2 API.
pub(crate) fn parse_stored_member(
    id: u64,
    raft_attributes: &str,
    attributes: Option<&str>,
) -> Option<EtcdMember> {
    let attributes: Value = serde_json::from_str(attributes.unwrap_or("null")).ok()?;
    member_of(id, &serde_json::from_str(raft_attributes).ok()?, &attributes)
}

/// True if the context of a change of members asks for a promotion.
pub(crate) fn is_promotion(json: &[u8]) -> bool {
    let value: Value = serde_json::from_slice(json).unwrap_or_default();
    value.get("isPromote").and_then(Value::as_bool).unwrap_or_default()
}

fn member_of(id: u64, value: &Value, attributes: &Value) -> Option<EtcdMember> {
    let urls = match value.get("peerURLs") {
        None | Some(Value::Null) => Vec::new(),
        Some(urls) => urls.as_array()?.clone(),
    };
    let urls = urls.iter().map(|url| url.as_str().map(str::to_owned));
    Some(EtcdMember {
        id,
        name: attributes.get("name").and_then(Value::as_str).unwrap_or_default().to_owned(),
        peer_urls: urls.collect::<Option<Vec<String>>>()?,
        is_learner: value.get("isLearner").and_then(Value::as_bool).unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_read_as_etcd_writes_it() {
        let json = br#"{"id":10276657743932975437,"peerURLs":["http://localhost:2380"],"name":"default","clientURLs":["http://localhost:2379"]}"#;
        let member = parse_member(json).unwrap();
        assert_eq!(member.id, 0x8e9e_05c5_2164_694d);
        assert_eq!((member.name.as_str(), member.peer_urls.len()), ("default", 1));
        assert!(!member.is_learner);
        assert_eq!(parse_member(b"{}"), None);
        assert_eq!(parse_member(b"removed"), None);
    }
}
