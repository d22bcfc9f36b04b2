//! Members that accept different external identities, and JWKS files that cannot be used.

use kvorum_proto::admin::Severity::{self, Critical, Warning};
use kvorum_proto::peer::{ExternalIdentities, FlagValue, JwksState};

use super::sample::{healthy, of, report};

fn settings(audience: &str, key_ids: &[&str], error: Option<&str>) -> Option<ExternalIdentities> {
    let flag = FlagValue { name: "external-jwt-audience".to_owned(), value: audience.to_owned() };
    let jwks = JwksState {
        file: "/jwks.json".to_owned(),
        error: error.map(str::to_owned),
        corrupt_key: None,
        keys: key_ids.iter().map(|id| (*id).to_owned()).collect(),
    };
    Some(ExternalIdentities { flags: vec![flag], jwks: Some(jwks) })
}

/// The findings about three members, of which the last one has these settings.
fn findings(last: Option<ExternalIdentities>) -> Vec<(&'static str, Severity)> {
    let mut view = healthy(3);
    view.has_users = true;
    report(&mut view, 0).external_identities = settings("kvorum", &["a", "b"], None);
    report(&mut view, 1).external_identities = settings("kvorum", &["a", "b"], None);
    report(&mut view, 2).external_identities = last;
    of(&view).findings.iter().map(|finding| (finding.kind, finding.severity)).collect()
}

#[test]
fn a_member_that_accepts_other_identities_than_its_peers_is_reported() {
    assert_eq!(findings(settings("kvorum", &["b", "a"], None)), []);
    assert_eq!(findings(settings("etcd", &["a", "b"], None)), [("identity-flags-differ", Warning)]);
    assert_eq!(findings(None), [("identity-flags-differ", Warning)], "an older version");
    assert_eq!(findings(settings("kvorum", &["a"], None)), [("jwks-differs", Warning)]);
}

#[test]
fn a_broken_file_is_critical_only_if_no_keys_are_left() {
    let error = Some("it is empty");
    assert_eq!(findings(settings("kvorum", &["a"], error)), [("jwks-unusable", Warning)]);
    assert_eq!(findings(settings("kvorum", &[], error)), [("jwks-unusable", Critical)]);
}

#[test]
fn a_corrupt_key_beside_good_ones_is_reported() {
    let mut last = settings("kvorum", &["a", "b"], None).unwrap();
    last.jwks.as_mut().unwrap().corrupt_key = Some("the key is too short".to_owned());
    assert_eq!(findings(Some(last)), [("jwks-unusable", Warning)]);
}

#[test]
fn identities_without_authentication_are_reported() {
    let mut view = healthy(3);
    view.has_users = false;
    for member in 0..3 {
        report(&mut view, member).external_identities = settings("kvorum", &["a"], None);
    }
    assert_eq!(of(&view).findings.iter().map(|it| it.kind).collect::<Vec<_>>(), ["no-users"]);
}
