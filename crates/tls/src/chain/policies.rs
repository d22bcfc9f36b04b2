//! Certificate policies (RFC 5280, 6.1).
//!
//! Any policy is acceptable here, so the only question is if one is valid throughout a chain that requires that. The
//! policy tree of the RFC then shrinks to its deepest level: the set of policies that the next certificate may have.

use std::collections::BTreeSet;

use crate::x509::{Extensions, X509};

const ANY_POLICY: &[u8] = &[0x55, 0x1d, 32, 0];

type Policies<'a> = BTreeSet<&'a [u8]>;

/// True if a chain, from the leaf to the trusted certificate, meets its policy constraints.
pub(super) fn are_valid(chain: &[&X509]) -> bool {
    // The policies and constraints of the trusted certificate do not count.
    let [leaf, intermediates @ .., _] = chain else { return true };
    // Each is the number of certificates until its rule holds.
    let [mut require_explicit, mut inhibit_mapping, mut inhibit_any] = [chain.len(); 3];
    // `None`: a certificate had no policies.
    let mut expected = Some(Policies::from([ANY_POLICY]));
    for ca in intermediates.iter().rev() {
        let extensions = &ca.extensions;
        let is_self_issued = ca.issuer == ca.subject;
        expected = valid_policies(expected, extensions, inhibit_any > 0 || is_self_issued);
        if let Some(valid) = &mut expected
            && !map_policies(valid, extensions, inhibit_mapping > 0)
        {
            return false;
        }
        for (left, limit) in [
            (&mut require_explicit, extensions.require_explicit_policy),
            (&mut inhibit_mapping, extensions.inhibit_policy_mapping),
            (&mut inhibit_any, extensions.inhibit_any_policy),
        ] {
            let counted = left.saturating_sub(usize::from(!is_self_issued));
            *left = counted.min(limit.unwrap_or(usize::MAX));
        }
    }
    let is_required = require_explicit <= 1 || leaf.extensions.require_explicit_policy == Some(0);
    let valid = valid_policies(expected, &leaf.extensions, inhibit_any > 0);
    !is_required || valid.is_some_and(|valid| !valid.is_empty())
}

/// The policies of a certificate that its issuer expects (6.1.3 d and e).
fn valid_policies<'a>(
    expected: Option<Policies<'a>>,
    extensions: &'a Extensions,
    allows_any: bool,
) -> Option<Policies<'a>> {
    let expected = expected.filter(|_| !extensions.policies.is_empty())?;
    let expects_any = expected.contains(ANY_POLICY);
    let own = extensions.policies.iter().map(Vec::as_slice).filter(|policy| *policy != ANY_POLICY);
    let mut valid: Policies<'a> =
        own.filter(|policy| expects_any || expected.contains(policy)).collect();
    if allows_any && extensions.policies.contains(ANY_POLICY) {
        valid.extend(expected);
    }
    Some(valid)
}

/// Replaces mapped policies by their equivalents, or drops them if mapping is inhibited (6.1.4 a and b). Returns false
/// for a mapping from or to `anyPolicy`.
fn map_policies<'a>(valid: &mut Policies<'a>, extensions: &'a Extensions, may_map: bool) -> bool {
    let mappings = &extensions.policy_mappings;
    if may_map && mappings.iter().any(|(from, to)| from == ANY_POLICY || to == ANY_POLICY) {
        return false;
    }
    let applies = |from: &[u8]| may_map && (valid.contains(from) || valid.contains(ANY_POLICY));
    let mapped = mappings.iter().filter(|(from, _)| applies(from));
    let equivalents: Vec<&[u8]> = mapped.map(|(_, to)| to.as_slice()).collect();
    for (from, _) in mappings {
        valid.remove(from.as_slice());
    }
    valid.extend(equivalents);
    true
}
