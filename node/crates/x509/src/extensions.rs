//! The extensions of a certificate.
//!
//! Go rejects a certificate if an extension that it knows is malformed, so those that have no effect
//! here are parsed too.

use std::collections::BTreeSet;

use crate::Error;
use crate::constraints::Constraints;
use crate::der::{self, Der, INTEGER, OCTET_STRING, OID, constructed, primitive};
use crate::names::Names;

const SUBJECT_KEY_ID: &[u8] = &[0x55, 29, 14];
const KEY_USAGE: &[u8] = &[0x55, 29, 15];
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 29, 17];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 29, 19];
const NAME_CONSTRAINTS: &[u8] = &[0x55, 29, 30];
const CRL_DISTRIBUTION_POINTS: &[u8] = &[0x55, 29, 31];
const POLICIES: &[u8] = &[0x55, 29, 32];
const POLICY_MAPPINGS: &[u8] = &[0x55, 29, 33];
pub(crate) const AUTHORITY_KEY_ID: &[u8] = &[0x55, 29, 35];
const POLICY_CONSTRAINTS: &[u8] = &[0x55, 29, 36];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 29, 37];
const INHIBIT_ANY_POLICY: &[u8] = &[0x55, 29, 54];
const AUTHORITY_INFO_ACCESS: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 1, 1];

/// The bit `keyCertSign` in the first byte of the key usage.
const KEY_CERT_SIGN: u8 = 0x04;

/// The tag of a URI among general names.
const URI: u8 = primitive(6);

#[derive(Debug, Clone, Default)]
pub(crate) struct Extensions {
    /// The basic constraints have CA:TRUE.
    pub(crate) is_authority: bool,
    pub(crate) intermediates_max: Option<usize>,
    /// There are key usages, and `keyCertSign` is not among them.
    pub(crate) must_not_sign: bool,
    /// The extended key usages; without any, the certificate is for every purpose.
    pub(crate) purposes: Vec<Vec<u8>>,
    pub(crate) subject_key_id: Vec<u8>,
    pub(crate) authority_key_id: Vec<u8>,
    pub(crate) names: Names,
    pub(crate) constraints: Option<Constraints>,
    pub(crate) policies: Policies,
    /// The identifier of a critical extension that is not understood completely.
    pub(crate) unhandled: Option<String>,
}

/// The four extensions about policies.
#[derive(Debug, Clone, Default)]
pub(crate) struct Policies {
    pub(crate) ids: BTreeSet<Vec<u8>>,
    /// From a policy of the issuer to one of the subject.
    pub(crate) mappings: Vec<(Vec<u8>, Vec<u8>)>,
    /// After how many further certificates each restriction begins.
    pub(crate) require_after: Option<usize>,
    pub(crate) inhibit_mapping_after: Option<usize>,
    pub(crate) inhibit_any_after: Option<usize>,
}

pub(crate) struct Extension<'a> {
    pub(crate) id: &'a [u8],
    pub(crate) is_critical: bool,
    pub(crate) value: Der<'a>,
}

impl<'a> Extension<'a> {
    pub(crate) fn read(list: &mut Der<'a>) -> Option<Extension<'a>> {
        let mut fields = list.sequence()?;
        Some(Extension {
            id: fields.oid()?,
            is_critical: fields.flag()?,
            value: fields.read(OCTET_STRING)?,
        })
    }
}

impl Extensions {
    pub(crate) fn read(list: Der<'_>) -> Result<Extensions, Error> {
        let list = list.all(Extension::read);
        let mut extensions = Extensions::default();
        let mut seen = BTreeSet::new();
        for extension in list.ok_or_else(|| Error::malformed("extension"))? {
            let Extension { id, value, .. } = extension;
            let invalid = |how| Error::new(format!("x509: extension {} {how}", der::dotted(id)));
            if !seen.insert(id) {
                return Err(invalid("is a duplicate"));
            }
            if extension.is_critical
                && matches!(id, SUBJECT_KEY_ID | AUTHORITY_KEY_ID | AUTHORITY_INFO_ACCESS)
            {
                return Err(invalid("is incorrectly marked critical"));
            }
            let is_handled = extensions.add(id, value).ok_or_else(|| match id {
                ALTERNATIVE_NAMES => invalid("(subject alternative names) has a malformed name"),
                NAME_CONSTRAINTS => invalid("(name constraints) is malformed"),
                _ => invalid("is malformed"),
            })?;
            if extension.is_critical && !is_handled {
                extensions.unhandled = Some(der::dotted(id));
            }
        }
        Ok(extensions)
    }

    /// Returns whether the extension is understood completely, or `None` if it is malformed.
    fn add(&mut self, id: &[u8], mut value: Der<'_>) -> Option<bool> {
        match id {
            SUBJECT_KEY_ID => self.subject_key_id = value.read(OCTET_STRING)?.0.to_vec(),
            AUTHORITY_KEY_ID => self.authority_key_id = authority_key_id(value)?.to_vec(),
            KEY_USAGE => {
                // Nine usages are defined.
                self.must_not_sign = match value.bits()?.0 {
                    [] | [0] | [0, 0..0x80, ..] => false,
                    [first, ..] => first & KEY_CERT_SIGN == 0,
                };
            }
            EXTENDED_KEY_USAGE => {
                self.purposes = value.sequence()?.all(|ids| Some(ids.oid()?.to_vec()))?;
            }
            BASIC_CONSTRAINTS => {
                let mut fields = value.sequence()?;
                self.is_authority = fields.flag()?;
                if fields.is_at(INTEGER) {
                    self.intermediates_max = Some(usize::try_from(fields.i64(INTEGER)?).ok()?);
                }
            }
            ALTERNATIVE_NAMES => {
                self.names = Names::read(value)?;
                return Some(self.names.count() > 0);
            }
            NAME_CONSTRAINTS => {
                let constraints = self.constraints.insert(Constraints::read(value)?);
                return Some(constraints.are_understood());
            }
            POLICIES => {
                for id in value.sequence()?.all(|list| list.sequence()?.large_oid())? {
                    self.policies.ids.insert(id.to_vec()).then_some(())?;
                }
            }
            POLICY_MAPPINGS => {
                self.policies.mappings = value.sequence()?.all(|list| {
                    let mut pair = list.sequence()?;
                    Some((pair.read(OID)?.0.to_vec(), pair.read(OID)?.0.to_vec()))
                })?;
            }
            POLICY_CONSTRAINTS => {
                let mut fields = value.sequence()?;
                if fields.is_at(primitive(0)) {
                    self.policies.require_after = count(fields.i64(primitive(0))?);
                }
                if fields.is_at(primitive(1)) {
                    self.policies.inhibit_mapping_after = count(fields.i64(primitive(1))?);
                }
            }
            INHIBIT_ANY_POLICY => self.policies.inhibit_any_after = count(value.i64(INTEGER)?),
            CRL_DISTRIBUTION_POINTS => {
                value.sequence()?.all(distribution_point)?;
            }
            AUTHORITY_INFO_ACCESS => {
                value.sequence()?.all(|list| {
                    let mut access = list.sequence()?;
                    access.oid()?;
                    access.optional(URI)
                })?;
            }
            _ => return Some(false),
        }
        Some(true)
    }
}

/// Go ignores a negative number of certificates.
fn count(number: i64) -> Option<usize> {
    usize::try_from(number).ok()
}

pub(crate) fn authority_key_id(mut value: Der<'_>) -> Option<&[u8]> {
    let id = value.sequence()?.optional(primitive(0))?;
    Some(id.map(|id| id.0).unwrap_or_default())
}

fn distribution_point(list: &mut Der<'_>) -> Option<()> {
    if let Some(mut name) = list.sequence()?.optional(constructed(0))? {
        let mut names = name.read(constructed(0))?;
        while names.optional(URI)?.is_some() {}
    }
    Some(())
}
