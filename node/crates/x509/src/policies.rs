//! Certificate policies (RFC 5280, section 6.1).
//!
//! TLS asks for no particular policy. A chain therefore fails only if an authority requires an explicit
//! policy and none is valid down to the last certificate. For that, the lowest level of the RFC's tree
//! is enough.

use std::collections::{BTreeMap, BTreeSet};

use crate::certificate::Certificate;
use crate::extensions::Policies;

const ANY: &[u8] = &[0x55, 29, 32, 0];

/// Checks a chain that ends with the trusted certificate, whose policies have no effect.
pub(crate) fn are_valid(chain: &[&Certificate]) -> bool {
    let [leaf, intermediates @ .., _] = chain else {
        return true;
    };
    let mut require = chain.len();
    let mut mapping = chain.len();
    let mut any = chain.len();
    // The policies that the next certificate may have; `None` after a certificate without policies.
    let mut expected = Some(BTreeSet::from([ANY]));
    for certificate in intermediates.iter().rev() {
        let policies = &certificate.extensions.policies;
        let is_self_issued = certificate.issuer == certificate.subject;
        expected =
            expected.and_then(|expected| valid(&expected, policies, any > 0 || is_self_issued));
        if let Some(valid) = &mut expected
            && !map(valid, policies, mapping > 0)
        {
            return false;
        }
        for (left, limit) in [
            (&mut require, policies.require_after),
            (&mut mapping, policies.inhibit_mapping_after),
            (&mut any, policies.inhibit_any_after),
        ] {
            let decreased = left.saturating_sub(usize::from(!is_self_issued));
            *left = decreased.min(limit.unwrap_or(usize::MAX));
        }
    }
    let policies = &leaf.extensions.policies;
    let is_required = require <= 1 || policies.require_after == Some(0);
    let valid = expected.and_then(|expected| valid(&expected, policies, any > 0));
    !is_required || valid.is_some_and(|valid| !valid.is_empty())
}

/// The policies of a certificate that its issuers allow.
fn valid<'a>(
    expected: &BTreeSet<&'a [u8]>,
    policies: &'a Policies,
    allows_any: bool,
) -> Option<BTreeSet<&'a [u8]>> {
    let ids = policies.ids.iter().map(Vec::as_slice);
    let mut valid: BTreeSet<&[u8]> =
        ids.filter(|id| *id != ANY && (expected.contains(id) || expected.contains(ANY))).collect();
    if allows_any && policies.ids.contains(ANY) {
        valid.extend(expected.iter().copied());
    }
    (!policies.ids.is_empty()).then_some(valid)
}

/// Replaces the policies that are mapped. Returns false if a mapping is not valid.
fn map<'a>(valid: &mut BTreeSet<&'a [u8]>, policies: &'a Policies, is_allowed: bool) -> bool {
    let mut mapped: BTreeMap<&[u8], Vec<&[u8]>> = BTreeMap::new();
    for (from, to) in &policies.mappings {
        let from = from.as_slice();
        let to = to.as_slice();
        if is_allowed && (from == ANY || to == ANY) {
            return false;
        }
        if valid.contains(from) || valid.contains(ANY) {
            mapped.entry(from).or_default().push(to);
        }
    }
    valid.retain(|id| !mapped.contains_key(id));
    if is_allowed {
        valid.extend(mapped.into_values().flatten());
    }
    true
}
