//! The steps that write directly, without the planner: finalizers, certificates, the NetworkPolicy,
//! the Services, owners, the labels of volume claims, users and roles, the marks of the token key.
//!
//! None of them changes the membership, or creates or deletes a Pod or a volume claim.

pub(crate) mod auth;
pub(crate) mod certificates;
pub(crate) mod claims;
pub(crate) mod finalizers;
pub(crate) mod network_policy;
pub(crate) mod owners;
pub(crate) mod services;
pub(crate) mod token_key;

use crate::error::Error;

/// The errors of the direct writes of one reconcile. None of them keeps the other writes from
/// running.
#[derive(Default)]
pub(crate) struct WriteErrors {
    pub certificates: Option<Error>,
    pub services: Option<Error>,
    pub network_policy: Option<Error>,
    pub claims: Option<Error>,
    pub owners: Option<Error>,
    pub auth: Option<Error>,
}

impl WriteErrors {
    /// The one error that the status reports: the first in the order of the fields.
    pub(crate) fn first(self) -> Option<Error> {
        self.certificates
            .or(self.services)
            .or(self.network_policy)
            .or(self.claims)
            .or(self.owners)
            .or(self.auth)
    }
}
