//! The workload of users and roles: enables authentication, and then changes the permission for
//! some keys and the password of their user, and disables it for moments.

use std::collections::VecDeque;

use api::Error;
use api::authpb::Permission;
use api::authpb::permission::Type;
use bytes::Bytes;
use platform::Rng;

use super::requests::{KEYS_BEGIN, KEYS_END, key};
use super::{APPLICATION, Context, Workload, locks};
use crate::calls::{AuthChange, ROOT, Reply, Request};
use crate::settings::pick;
use crate::violation::Checked;
use crate::{FAULTS_TO_US, SECOND_US};

/// Longest time between two changes.
const PAUSE_US: u64 = 6 * SECOND_US;

pub(super) struct Users {
    /// The first one is repeated until it is done.
    plan: VecDeque<AuthChange>,
}

impl Users {
    pub(super) fn new() -> Users {
        let grant_own_role =
            |name: &str| AuthChange::UserGrantRole { user: name.into(), role: name.into() };
        let plan = [
            AuthChange::UserAdd(ROOT.into()),
            grant_own_role(ROOT),
            AuthChange::UserAdd(APPLICATION.into()),
            AuthChange::RoleAdd(APPLICATION.into()),
            grant_own_role(APPLICATION),
            grant(Type::Readwrite, locks::BEGIN, locks::END),
            grant(Type::Readwrite, key(3), KEYS_END),
            AuthChange::Enable,
        ];
        Users { plan: plan.into() }
    }
}

impl Workload for Users {
    fn next(&mut self, context: &mut Context<'_>) -> Option<Request> {
        if self.plan.is_empty() && context.now_us < FAULTS_TO_US {
            match context.rng.below(10) {
                0 => self.plan.extend([AuthChange::Disable, AuthChange::Enable]),
                1 | 2 => self.plan.push_back(AuthChange::UserChangePassword(APPLICATION.into())),
                3 | 4 => self.plan.push_back(AuthChange::RoleRevokePermission {
                    role: APPLICATION.into(),
                    key: KEYS_BEGIN,
                    range_end: key(3),
                }),
                _ => {
                    let types = [Type::Read, Type::Write, Type::Readwrite, Type::Readwrite];
                    self.plan.push_back(grant(pick(context.rng, &types), KEYS_BEGIN, key(3)));
                }
            }
        }
        self.plan.front().cloned().map(Request::Auth)
    }

    fn on_reply(&mut self, reply: &Reply, context: &mut Context<'_>) -> Checked<u64> {
        use Error::{PermissionNotGranted, RoleAlreadyExists, UserAlreadyExists};
        if let Ok(_) | Err(PermissionNotGranted | RoleAlreadyExists | UserAlreadyExists) = reply {
            self.plan.pop_front();
        }
        Ok(context.rng.below(if self.plan.is_empty() { PAUSE_US } else { PAUSE_US / 20 }))
    }
}

fn grant(access: Type, key: Bytes, range_end: Bytes) -> AuthChange {
    let permission = Permission { perm_type: access.into(), key, range_end };
    AuthChange::RoleGrantPermission(APPLICATION.into(), permission)
}
