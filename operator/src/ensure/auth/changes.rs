//! Computes the requests that turn the users and roles of a store into those of `spec.auth`.

use std::collections::{BTreeMap, BTreeSet};

use crd::{Access, Auth, AuthStatus, CLIENT_ROLE, OPERATOR_USER, Permission, Time};

use crate::clock::{ms, time};
use crate::cluster::accounts::{Accounts, Permissions, Range};

/// The name of etcd's administrator, and of its role.
pub(super) const ROOT: &str = "root";

/// One request of etcd's Auth service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Change {
    Enable,
    Disable,
    AddUser(String),
    DeleteUser(String),
    GrantRole { user: String, role: String },
    RevokeRole { user: String, role: String },
    AddRole(String),
    DeleteRole(String),
    GrantPermission(String, Range, Access),
    RevokePermission(String, Range),
}

/// The users and roles that a spec asks for. `client` is the common name of the certificate for
/// applications.
pub(super) fn desired(spec: &Auth, client: &str) -> Accounts {
    let mut accounts = Accounts { enabled: spec.enabled, ..Accounts::default() };
    if !spec.is_used() {
        return accounts;
    }
    // Later entries replace earlier ones.
    let all_keys = vec![(prefix(""), Access::ReadWrite)];
    accounts.roles.insert(CLIENT_ROLE.to_owned(), all_keys);
    for role in &spec.roles {
        let permissions = permissions(&role.permissions);
        accounts.roles.insert(role.name.clone(), permissions);
    }
    if !client.is_empty() {
        let roles = [CLIENT_ROLE.to_owned()].into();
        accounts.users.insert(client.to_owned(), roles);
    }
    for user in &spec.users {
        let roles = user.roles.iter().cloned().collect();
        accounts.users.insert(user.name.clone(), roles);
    }
    // etcd's API permits membership changes only to the role root.
    for user in [ROOT, OPERATOR_USER] {
        let roles = [ROOT.to_owned()].into();
        accounts.users.insert(user.to_owned(), roles);
    }
    accounts
}

/// Without TLS no certificate needs them, and their creation would end the tokens of all clients.
pub(super) fn remove_certificate_accounts(desired: &mut Accounts, spec: &Auth) {
    desired.users.remove(OPERATOR_USER);
    if spec.roles.iter().all(|role| role.name != CLIENT_ROLE) {
        desired.roles.remove(CLIENT_ROLE);
    }
}

/// One permission for each range, because a second one would replace the first.
fn permissions(listed: &[Permission]) -> Permissions {
    let mut merged = BTreeMap::new();
    for permission in listed {
        let range = match &permission.prefix {
            Some(text) => prefix(text),
            None => Range {
                key: permission.key.clone().unwrap_or_default().into_bytes(),
                end: permission.range_end.clone().unwrap_or_default().into_bytes(),
            },
        };
        let access = merged.entry(range).or_insert(permission.access);
        if *access != permission.access {
            *access = Access::ReadWrite;
        }
    }
    merged.into_iter().collect()
}

fn prefix(text: &str) -> Range {
    let (key, end) = match text.as_bytes().split_last() {
        // UTF-8 has no byte 0xff.
        Some((last, first)) => (text.into(), [first, &[last + 1]].concat()),
        None => (vec![0], vec![0]),
    };
    Range { key, end }
}

/// A user that has the name of the certificate for applications, but other roles, came with the data.
/// The role for clients would open all keys to it.
pub(super) fn keep_foreign_client(desired: &mut Accounts, actual: &Accounts, spec: &Auth) {
    for (user, roles) in &mut desired.users {
        let is_listed = spec.users.iter().any(|listed| listed.name == *user);
        let present = actual.users.get(user);
        let foreign = present.filter(|roles| !roles.is_empty() && !roles.contains(CLIENT_ROLE));
        if let Some(foreign) = foreign.filter(|_| !is_listed && roles.contains(CLIENT_ROLE)) {
            roles.clone_from(foreign);
        }
    }
}

/// Removes grants of roles that will not exist, so that a misspelt name delays no other change. Returns
/// a message for each.
pub(super) fn remove_unknown_roles(
    desired: &mut Accounts,
    actual: &Accounts,
    recorded: &AuthStatus,
) -> Vec<String> {
    let mut problems = Vec::new();
    for (user, roles) in &mut desired.users {
        roles.retain(|role| {
            let is_foreign = actual.roles.contains_key(role) && !recorded.roles.contains(role);
            let exists = role == ROOT || desired.roles.contains_key(role) || is_foreign;
            if !exists {
                problems.push(format!(
                    "the user {user} has the role {role}, which does not exist; add it to spec.auth.roles"
                ));
            }
            exists
        });
    }
    problems
}

/// The changes in their order. Grants come before revocations, so that an application whose
/// permission moves to another role keeps it throughout. Only users and roles in `recorded` are deleted.
pub(super) fn changes(desired: &Accounts, actual: &Accounts, recorded: &AuthStatus) -> Vec<Change> {
    let mut first = Vec::new();
    let mut last = Vec::new();
    if actual.enabled && !desired.enabled && recorded.enabled_by_spec {
        first.push(Change::Disable);
    }
    for (role, wanted) in &desired.roles {
        let present = actual.roles.get(role);
        if present.is_none() {
            first.push(Change::AddRole(role.clone()));
        }
        let present = present.map_or(&[][..], Vec::as_slice);
        for (range, access) in wanted {
            let same_range = || present.iter().filter(|(other, _)| other == range);
            let differs = same_range().any(|(_, other)| other != access);
            // A grant replaces only the first permission that begins at its key (etcd
            // `authStore.RoleGrantPermission`); a later one would stay in effect.
            let same_key = present.iter().chain(wanted);
            let same_key = same_key.filter(|(other, _)| other.key == range.key);
            if differs && same_key.count() > 2 {
                first.push(Change::RevokePermission(role.clone(), range.clone()));
            }
            if differs || same_range().next().is_none() {
                first.push(Change::GrantPermission(role.clone(), range.clone(), *access));
            }
        }
        let ranges = present.iter().map(|(range, _)| range);
        let surplus: BTreeSet<&Range> =
            ranges.filter(|range| wanted.iter().all(|(other, _)| other != *range)).collect();
        for range in surplus {
            last.push(Change::RevokePermission(role.clone(), range.clone()));
        }
    }
    let no_roles = BTreeSet::new();
    for (user, wanted) in &desired.users {
        let present = actual.users.get(user);
        if present.is_none() {
            first.push(Change::AddUser(user.clone()));
        }
        let present = present.unwrap_or(&no_roles);
        for role in wanted.difference(present).cloned() {
            let user = user.clone();
            first.push(Change::GrantRole { user, role });
        }
        for role in present.difference(wanted).cloned() {
            let user = user.clone();
            last.push(Change::RevokeRole { user, role });
        }
    }
    let former = recorded.former_client_users.keys();
    for user in recorded.users.iter().chain(former).collect::<BTreeSet<_>>() {
        if actual.users.contains_key(user) && !desired.users.contains_key(user) {
            last.push(Change::DeleteUser(user.clone()));
        }
    }
    for role in &recorded.roles {
        if actual.roles.contains_key(role) && !desired.roles.contains_key(role) {
            last.push(Change::DeleteRole(role.clone()));
        }
    }
    if desired.enabled && !actual.enabled {
        last.push(Change::Enable);
    }
    [first, last].concat()
}

/// Splits off the users of former certificates for applications that must not be deleted yet.
pub(super) fn split_former_clients(
    recorded: &AuthStatus,
    now_ms: u64,
) -> (AuthStatus, BTreeMap<String, Time>) {
    let former = recorded.former_client_users.clone().into_iter();
    let (due, kept) = former.partition(|(_, until)| ms(until) <= now_ms);
    let deletable = AuthStatus { former_client_users: due, ..recorded.clone() };
    (deletable, kept)
}

/// The record before a spec is applied. If `client` has changed, applications may use the former
/// certificate until `former_until_ms`.
pub(super) fn record_before(
    mut recorded: AuthStatus,
    spec: &Auth,
    client: &str,
    former_until_ms: u64,
) -> AuthStatus {
    let add = |names: &mut Vec<String>, name: &String| {
        if !names.contains(name) {
            names.push(name.clone());
        }
    };
    recorded.enabled_by_spec |= spec.enabled;
    for user in &spec.users {
        // A user of this name may have been created with etcdctl.
        if user.password_secret_name.is_some() || !recorded.users.contains(&user.name) {
            add(&mut recorded.users_with_password, &user.name);
        }
        add(&mut recorded.users, &user.name);
    }
    for role in &spec.roles {
        add(&mut recorded.roles, &role.name);
    }
    let former = std::mem::replace(&mut recorded.client_user, client.to_owned());
    if !["", ROOT, OPERATOR_USER].contains(&former.as_str()) {
        recorded.former_client_users.insert(former, time(former_until_ms));
    }
    recorded.former_client_users.remove(client);
    recorded
}

/// The record after a spec was applied.
pub(super) fn record_after(recorded: &AuthStatus, spec: &Auth) -> AuthStatus {
    let with_password = spec.users.iter().filter(|user| user.password_secret_name.is_some());
    AuthStatus {
        enabled_by_spec: spec.enabled,
        users: spec.users.iter().map(|user| user.name.clone()).collect(),
        users_with_password: with_password.map(|user| user.name.clone()).collect(),
        roles: spec.roles.iter().map(|role| role.name.clone()).collect(),
        ..recorded.clone()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(value: Value) -> Auth {
        serde_json::from_value(value).expect("a spec")
    }

    /// The changes from a store that has the spec `old`.
    fn between(old: Value, new: Value) -> Vec<Change> {
        let old = spec(old);
        let new = spec(new);
        let recorded = record_before(record_after(&AuthStatus::default(), &old), &new, "app", 0);
        changes(&desired(&new, "app"), &desired(&old, "app"), &recorded)
    }

    fn role(permissions: Value) -> Value {
        json!({"roles": [{"name": "r", "permissions": permissions}]})
    }

    #[test]
    fn a_user_from_the_data_keeps_its_roles_if_the_client_certificate_has_its_name() {
        let spec = Auth { enabled: true, ..Auth::default() };
        for (present, expected) in [(&["orders"][..], "orders"), (&[], CLIENT_ROLE)] {
            let mut wanted = desired(&spec, "app");
            let mut actual = Accounts::default();
            let roles = present.iter().map(|role| (*role).to_owned()).collect();
            actual.users.insert("app".to_owned(), roles);
            keep_foreign_client(&mut wanted, &actual, &spec);
            assert_eq!(wanted.users["app"], [expected.to_owned()].into());
        }
    }

    #[test]
    fn authentication_is_enabled_last_and_disabled_first() {
        let on = json!({"enabled": true, "users": [{"name": "u"}]});
        let enable = between(json!({}), on.clone());
        assert_eq!(enable.last(), Some(&Change::Enable));
        for (user, role) in [(OPERATOR_USER, ROOT), (ROOT, ROOT), ("app", CLIENT_ROLE)] {
            let user = user.to_owned();
            let role = role.to_owned();
            assert!(enable.contains(&Change::GrantRole { user, role }));
        }
        assert_eq!(between(on.clone(), on.clone()), []);
        assert_eq!(between(on, json!({})), [Change::Disable, Change::DeleteUser("u".to_owned())]);
    }

    #[test]
    fn users_and_roles_that_were_never_listed_stay() {
        let actual = json!({"enabled": true, "users": [{"name": "u"}], "roles": [{"name": "r"}]});
        let actual = desired(&spec(actual), "app");
        let wanted = desired(&spec(json!({"enabled": true})), "app");
        assert_eq!(changes(&wanted, &actual, &AuthStatus::default()), []);
    }

    #[test]
    fn listing_a_user_does_not_disable_what_etcdctl_has_enabled() {
        let spec = spec(json!({"users": [{"name": "u"}]}));
        let wanted = desired(&spec, "app");
        let actual = Accounts { enabled: true, ..wanted.clone() };
        let recorded = record_before(AuthStatus::default(), &spec, "app", 0);
        assert_eq!(changes(&wanted, &actual, &recorded), []);
    }

    #[test]
    fn the_user_of_a_former_certificate_is_deleted_after_its_time() {
        let spec = spec(json!({"enabled": true}));
        let recorded = record_before(AuthStatus::default(), &spec, "old", 0);
        let recorded = record_before(recorded, &spec, "new", 5000);
        assert_eq!(record_before(recorded.clone(), &spec, "new", 9000), recorded);
        let deletes = |now_ms| {
            let (deletable, _) = split_former_clients(&recorded, now_ms);
            changes(&desired(&spec, "new"), &desired(&spec, "old"), &deletable)
                .contains(&Change::DeleteUser("old".to_owned()))
        };
        assert!(!deletes(4999) && deletes(5000));
    }

    #[test]
    fn a_wider_permission_is_granted_before_the_old_one_is_revoked() {
        let read = |prefix: &str| role(json!([{"prefix": prefix, "access": "Read"}]));
        assert_eq!(prefix("/a/").end, b"/a0");
        assert_eq!(
            between(read("/a/b/"), read("/a/")),
            [
                Change::GrantPermission("r".to_owned(), prefix("/a/"), Access::Read),
                Change::RevokePermission("r".to_owned(), prefix("/a/b/")),
            ]
        );
    }

    #[test]
    fn a_permission_is_revoked_first_only_if_a_grant_may_not_replace_it() {
        let range = |access: &str| json!({"prefix": "a", "access": access});
        let key = json!({"key": "a", "access": "Read"});
        let grant = || Change::GrantPermission("r".to_owned(), prefix("a"), Access::Read);
        let both = json!([range("Read"), range("Write")]);
        assert_eq!(between(role(both), role(json!([range("Read")]))), [grant()]);
        assert_eq!(
            between(role(json!([key, range("ReadWrite")])), role(json!([key, range("Read")]))),
            [Change::RevokePermission("r".to_owned(), prefix("a")), grant()]
        );
    }

    #[test]
    fn an_unknown_role_is_reported_and_not_granted() {
        let users = json!({"users": [{"name": "u", "roles": ["foreign", "misspelt", "root"]}]});
        let mut wanted = desired(&spec(users), "app");
        let actual = desired(&spec(json!({"roles": [{"name": "foreign"}]})), "app");
        let problems = remove_unknown_roles(&mut wanted, &actual, &AuthStatus::default());
        assert!(matches!(&problems[..], [problem] if problem.contains("the role misspelt")));
        assert_eq!(Vec::from_iter(&wanted.users["u"]), ["foreign", "root"]);
    }
}
