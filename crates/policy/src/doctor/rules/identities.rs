//! Findings about identities that are issued elsewhere. A client may reach any member, so all members must accept the same ones.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_proto::admin::Severity::Warning;
use kvorum_proto::peer::{FlagValue, JwksState, Report};

use super::replication::names;
use crate::doctor::facts::Facts;
use crate::doctor::finding::{Findings, critical_if};
use crate::doctor::member::Member;
use crate::doctor::words::counted;

pub(crate) fn check(facts: &Facts, findings: &mut Findings) {
    check_flags(facts, findings);
    check_files(facts, findings);
    check_keys(facts, findings);
    check_users(facts, findings);
}

/// A required certificate protects nothing if every workload has one, and a token is not even looked at.
fn check_users(facts: &Facts, findings: &mut Findings) {
    let names_users = |flag: &FlagValue| flag.name != "peer-cert-allowed-uri";
    if !facts.view.has_users
        && facts.reports().any(|(_, report)| flags(report).iter().any(names_users))
    {
        let evidence = "external identities are set up, but authentication is off: every client that can connect may read and write";
        let remedy = "add the users and root, then kvorumctl auth enable";
        findings.add(Warning, "no-users", None, evidence, remedy);
    }
}

/// A member before version 0.5.0 reports no flags, and indeed accepts no external identity.
fn flags(report: &Report) -> &[FlagValue] {
    report.external_identities.as_ref().map_or(&[], |identities| &identities.flags)
}

fn key_files<'a>(facts: &'a Facts) -> impl Iterator<Item = (&'a Member, &'a JwksState)> {
    facts.reports().filter_map(|(member, report)| {
        Some((member, report.external_identities.as_ref()?.jwks.as_ref()?))
    })
}

fn check_flags(facts: &Facts, findings: &mut Findings) {
    let set_anywhere: BTreeSet<&str> = facts
        .reports()
        .flat_map(|(_, report)| flags(report))
        .map(|flag| flag.name.as_str())
        .collect();
    let mut differences = Vec::new();
    for name in set_anywhere {
        let mut members_by_value: BTreeMap<String, Vec<&Member>> = BTreeMap::new();
        for (member, report) in facts.reports() {
            let flag = flags(report).iter().find(|flag| flag.name == name);
            let value = flag.map_or("not set".to_owned(), |flag| format!("{:?}", flag.value));
            members_by_value.entry(value).or_default().push(member);
        }
        if members_by_value.len() > 1 {
            differences.push(format!("--{name} is {}", describe(members_by_value)));
        }
    }
    if !differences.is_empty() {
        let remedy = "give all members the same flags. If a member is cut off, first restart that one with the flags and the certificate \
                      that it had before: see docs/operate/identities.md";
        findings.add(Warning, "identity-flags-differ", None, differences.join("; "), remedy);
    }
}

fn check_files(facts: &Facts, findings: &mut Findings) {
    for (member, JwksState { file, error, keys, corrupt_key }) in key_files(facts) {
        let remedy = "write the issuer's JSON web key set into the file: the member reads it without a restart";
        let Some(error) = error else {
            if let Some(key) = corrupt_key {
                let evidence =
                    format!("in {file}, {key}. The member refuses the tokens of that key");
                findings.add(Warning, "jwks-unusable", Some(member), evidence, remedy);
            }
            continue;
        };
        let consequence = match keys.len() as u64 {
            0 => "The member has no keys, and refuses every external JWT".to_owned(),
            count => format!(
                "The member keeps {} from an earlier read, until it restarts",
                counted(count, "key")
            ),
        };
        let evidence = format!("{file} cannot be used: {error}. {consequence}");
        findings.add(critical_if(keys.is_empty()), "jwks-unusable", Some(member), evidence, remedy);
    }
}

/// Compares the keys of the members whose files are usable. The others have a finding already.
fn check_keys(facts: &Facts, findings: &mut Findings) {
    let mut members_by_keys: BTreeMap<String, Vec<&Member>> = BTreeMap::new();
    for (member, jwks) in key_files(facts).filter(|(_, jwks)| jwks.error.is_none()) {
        let keys: BTreeSet<&String> = jwks.keys.iter().collect();
        members_by_keys.entry(format!("{keys:?}")).or_default().push(member);
    }
    if members_by_keys.len() > 1 {
        let evidence =
            format!("the keys in --external-jwks-file are {}", describe(members_by_keys));
        let remedy = "copy the issuer's current JSON web key set to every member";
        findings.add(Warning, "jwks-differs", None, evidence, remedy);
    }
}

/// For example `"a" on m1, m2, and not set on m3`.
fn describe(members_by_value: BTreeMap<String, Vec<&Member>>) -> String {
    let groups = members_by_value.into_iter();
    let groups =
        groups.map(|(value, members)| format!("{value} on {}", names(members.into_iter())));
    groups.collect::<Vec<_>>().join(", and ")
}
