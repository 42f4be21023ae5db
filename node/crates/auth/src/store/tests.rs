//! Tests of the rules. `tests/e2e` compares all requests and their errors with etcd.

use std::path::Path;
use std::sync::Arc;

use backend::{Backend, Committer, Options};
use platform::{Rng, SeededRng};
use testplatform::MemDisk;

use super::*;

const LETTERS: &str = "abcdefghijklmnop";

fn database() -> (Backend, Writer, Committer) {
    let options = Options { growth_bytes: 1 << 16, map_bytes: 1 << 20, ..Options::default() };
    Backend::open(Arc::new(MemDisk::new()), Path::new("db"), options).expect("a new database")
}

fn config() -> Config {
    Config { simple_token_ttl: Some(Duration::from_secs(300)), bcrypt_cost: 4 }
}

fn add(name: &str) -> pb::AuthUserAddRequest {
    pb::AuthUserAddRequest {
        name: name.to_owned(),
        hashed_password: BASE64.encode("hash"),
        ..Default::default()
    }
}

fn permission(key: &str, range_end: &str, kind: permission::Type) -> Permission {
    Permission {
        perm_type: kind as i32,
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
    }
}

fn identity(auth: &Auth, user: &str) -> Identity {
    Identity { user: user.to_owned(), revision: auth.revision() }
}

/// A store with the users `root` and `alice`; `alice` may write the key `a`.
fn enabled(writer: &mut Writer) -> Auth {
    let auth = Auth::load(&writer.view(), config()).expect("an empty store");
    let write = permission("a", "", permission::Type::Write);
    auth.user_add(&add(ROOT), writer).expect("a user");
    assert_eq!(auth.enable(writer), Err(Error::RootRoleNotExist));
    auth.user_grant_role(ROOT, ROOT, writer).expect("a role");
    auth.user_add(&add("alice"), writer).expect("a user");
    auth.role_add("writer", writer).expect("a role");
    auth.role_grant_permission("writer", Some(&write), writer).expect("a permission");
    auth.user_grant_role("alice", "writer", writer).expect("a role");
    auth.enable(writer).expect("a root user");
    auth
}

#[test]
fn permissions_are_checked_only_while_authentication_is_enabled() {
    let (_backend, mut writer, _committer) = database();
    let auth = enabled(&mut writer);
    let alice = identity(&auth, "alice");
    assert_eq!(auth.check(&alice).write(b"a", b""), Ok(()));
    assert_eq!(auth.check(&alice).read(b"a", b""), Err(Error::PermissionDenied));
    assert_eq!(auth.check(&alice).root(), Err(Error::PermissionDenied));
    let nobody = Identity::default();
    assert_eq!(auth.check(&nobody).read(b"a", b""), Err(Error::UserEmpty));
    let root = identity(&auth, ROOT);
    assert_eq!(auth.check(&root).read(b"x", b"\0"), Ok(()));
    auth.disable(&mut writer);
    assert_eq!(auth.check(&nobody).write(b"x", b"\0"), Ok(()));
    assert_eq!(auth.check(&nobody).root(), Ok(()));
}

#[test]
fn a_change_of_permissions_requires_a_new_login() {
    let (_backend, mut writer, _committer) = database();
    let auth = enabled(&mut writer);
    let alice = identity(&auth, "alice");
    auth.role_revoke_permission("writer", b"a", b"", &mut writer).expect("a permission");
    assert_eq!(auth.check(&alice).write(b"a", b""), Err(Error::AuthOldRevision));
    let alice = identity(&auth, "alice");
    assert_eq!(auth.check(&alice).write(b"a", b""), Err(Error::PermissionDenied));
}

#[test]
fn tokens_of_a_user_end_with_its_password() {
    let (_backend, mut writer, _committer) = database();
    let auth = enabled(&mut writer);
    let login = pb::InternalAuthenticateRequest {
        name: "alice".to_owned(),
        simple_token: LETTERS.to_owned(),
        ..Default::default()
    };
    let now = Duration::ZERO;
    let token = auth.login(&login, 9, now).expect("a token");
    let known = auth.token_user(&token, now);
    assert_eq!(known, Some(identity(&auth, "alice")));
    let change = pb::AuthUserChangePasswordRequest {
        name: "alice".to_owned(),
        hashed_password: BASE64.encode("other"),
        ..Default::default()
    };
    auth.user_change_password(&change, &mut writer).expect("a user");
    assert_eq!(auth.token_user(&token, now), None);
    assert_eq!(&auth.password_hash("alice").expect("a hash").0[..], b"other");
}

/// `base64` wraps its output, and Go accepts that.
#[test]
fn a_password_hash_may_contain_line_breaks() {
    let (_backend, mut writer, _committer) = database();
    let auth = Auth::load(&writer.view(), config()).expect("an empty store");
    let wrapped =
        pb::AuthUserAddRequest { hashed_password: "aGFz\r\naB==\n".to_owned(), ..add("alice") };
    auth.user_add(&wrapped, &mut writer).expect("a valid hash");
    let record = writer.get(Bucket::AuthUsers, b"alice").expect("a record");
    let record = Record::decode(record.expect("a user")).expect("a valid record");
    assert_eq!(record.password, "hash");
}

/// `testdata/grants.txt` has random grants to one role, and the resulting order of its permissions,
/// by Go's `sort.Sort` in the way in which etcd calls it.
#[test]
fn permissions_have_the_order_of_etcd() {
    let (_backend, mut writer, _committer) = database();
    let auth = Auth::load(&writer.view(), config()).expect("an empty store");
    for (number, line) in include_str!("../../testdata/grants.txt").lines().enumerate() {
        let (grants, expected) = line.split_once(" = ").expect("grants and a result");
        let role = format!("role{number}");
        auth.role_add(&role, &mut writer).expect("a new role");
        for grant in grants.split(' ') {
            let (key, range_end) = grant.split_once('-').expect("a range");
            let new = permission(key, range_end, permission::Type::Read);
            auth.role_grant_permission(&role, Some(&new), &mut writer).expect("a valid range");
        }
        let permissions = auth.role_permissions(&role).expect("the role");
        let ranges = permissions.iter().map(|permission| {
            let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
            format!("{}-{}", text(&permission.key), text(&permission.range_end))
        });
        assert_eq!(ranges.collect::<Vec<_>>().join(" "), expected, "line {number}");
    }
}

#[test]
fn a_password_in_an_old_entry_gets_the_same_hash_on_all_members() {
    let hash = || {
        let (_backend, mut writer, _committer) = database();
        let auth = Auth::load(&writer.view(), config()).expect("an empty store");
        let old = pb::AuthUserAddRequest {
            name: "alice".to_owned(),
            password: "secret".to_owned(),
            ..Default::default()
        };
        auth.user_add(&old, &mut writer).expect("a user");
        writer.get(Bucket::AuthUsers, b"alice").expect("a record")
    };
    assert_eq!(hash(), hash());
}

/// After any changes, a restart or another member that loads the database decides identically.
#[test]
fn the_database_has_the_same_content_as_the_memory() {
    let (_backend, mut writer, _committer) = database();
    let auth = enabled(&mut writer);
    let mut rng = SeededRng::new(5);
    let names = ["a", "b", "c", "d"];
    for round in 0..3000 {
        let mut name = || names[rng.below(4) as usize];
        let user = name();
        let role = name();
        let key = name();
        let end = name();
        let writer = &mut writer;
        // Many of them fail, for example because a name exists already.
        let _ = match rng.below(9) {
            0 => auth.user_add(&add(user), writer),
            1 => auth.user_delete(user, writer),
            2 | 3 => auth.user_grant_role(user, role, writer),
            4 => auth.user_revoke_role(user, role, writer),
            5 => auth.role_add(role, writer),
            6 if round % 5 == 0 => auth.role_delete(role, writer),
            7 => auth.role_revoke_permission(role, key.as_bytes(), end.as_bytes(), writer),
            _ => {
                let new = permission(key, end, permission::Type::Readwrite);
                auth.role_grant_permission(role, Some(&new), writer)
            }
        };
        if round % 100 != 0 {
            continue;
        }
        let loaded = Auth::load(&writer.view(), config()).expect("a valid database");
        assert_eq!(loaded.revision(), auth.revision());
        assert_eq!((loaded.users(), loaded.roles()), (auth.users(), auth.roles()));
        for user in auth.users() {
            assert_eq!(loaded.user_roles(&user), auth.user_roles(&user));
            let identity = identity(&auth, &user);
            for key in names {
                for end in ["", "b", "d", "\0"] {
                    let read =
                        |auth: &Auth| auth.check(&identity).read(key.as_bytes(), end.as_bytes());
                    assert_eq!(read(&loaded), read(&auth), "{user} {key} {end:?}");
                }
            }
        }
    }
}

#[test]
fn a_received_snapshot_ends_only_the_tokens_that_its_changes_have_ended() {
    let (_backend, mut writer, _committer) = database();
    let leader = enabled(&mut writer);
    leader.user_add(&add("bob"), &mut writer).expect("a user");
    let follower = Auth::load(&writer.view(), config()).expect("a valid store");
    let tokens = [(1, ROOT), (2, "alice"), (3, "bob")].map(|(index, name)| {
        let login = pb::InternalAuthenticateRequest {
            name: name.to_owned(),
            simple_token: LETTERS.to_owned(),
            ..Default::default()
        };
        follower.login(&login, index, Duration::ZERO).expect("a login")
    });
    let valid_after_snapshot = |writer: &mut Writer| {
        follower.reload(&writer.view()).expect("a valid store");
        let is_valid = |token: &String| follower.token_user(token, Duration::ZERO).is_some();
        tokens.each_ref().map(is_valid)
    };
    leader.role_add("other", &mut writer).expect("a role");
    assert_eq!(valid_after_snapshot(&mut writer), [true; 3]);
    leader.user_delete("alice", &mut writer).expect("a user");
    let new_password = pb::AuthUserChangePasswordRequest {
        name: "bob".to_owned(),
        hashed_password: BASE64.encode("another hash"),
        ..Default::default()
    };
    leader.user_change_password(&new_password, &mut writer).expect("a user");
    let read = permission("a", "b", permission::Type::Read);
    leader.role_grant_permission("other", Some(&read), &mut writer).expect("a role");
    leader.user_grant_role("bob", "other", &mut writer).expect("a role");
    leader.role_delete("writer", &mut writer).expect("a role");
    assert_eq!(valid_after_snapshot(&mut writer), [true, false, false]);
    leader.disable(&mut writer);
    assert_eq!(valid_after_snapshot(&mut writer), [false; 3]);
}

/// Random changes, among them those that end tokens and leave users and roles as they were.
#[test]
fn no_token_survives_a_snapshot_that_has_ended_on_the_other_members() {
    for seed in testplatform::seeds(0..300) {
        let mut rng = SeededRng::new(seed);
        let (_backend, mut writer, _committer) = database();
        let leader = enabled(&mut writer);
        for _ in 0..rng.below(30) {
            change_randomly(&leader, &mut rng, &mut writer);
        }
        let follower = Auth::load(&writer.view(), config()).expect("a valid store");
        let mut tokens = Vec::new();
        for (index, name) in (1..).zip(leader.users()) {
            let login = pb::InternalAuthenticateRequest {
                name,
                simple_token: LETTERS.to_owned(),
                ..Default::default()
            };
            for auth in [&leader, &follower] {
                tokens.push(auth.login(&login, index, Duration::ZERO).expect("a login"));
            }
        }
        for _ in 0..rng.below(6) {
            change_randomly(&leader, &mut rng, &mut writer);
        }
        follower.reload(&writer.view()).expect("a valid store");
        for token in tokens {
            let is_valid = |auth: &Auth| auth.token_user(&token, Duration::ZERO).is_some();
            assert!(is_valid(&leader) || !is_valid(&follower), "{token}");
        }
    }
}

fn change_randomly(auth: &Auth, rng: &mut SeededRng, writer: &mut Writer) {
    let user = ["alice", "bob"][rng.below(2) as usize];
    let role = ["writer", "other"][rng.below(2) as usize];
    let end = ["", "b", "c"][rng.below(3) as usize];
    let kind = [permission::Type::Read, permission::Type::Write][rng.below(2) as usize];
    // Many of these fail, and then change nothing.
    let _ = match rng.below(12) {
        0 => {
            auth.disable(writer);
            auth.enable(writer)
        }
        1 => auth.user_delete(user, writer),
        2 | 3 => auth.user_add(&add(user), writer),
        4 => auth.role_delete(role, writer),
        5 | 6 => auth.role_add(role, writer),
        7 => auth.user_grant_role(user, role, writer),
        8 => auth.user_revoke_role(user, role, writer),
        9 => auth.role_revoke_permission(role, b"a", end.as_bytes(), writer),
        _ => auth.role_grant_permission(role, Some(&permission("a", end, kind)), writer),
    };
}

/// Some grants bypass the plan, like those through an etcd member.
#[test]
fn a_planned_grant_leaves_its_range_with_only_its_type() {
    use permission::Type::{Read, Readwrite, Write};
    for seed in testplatform::seeds(0..20) {
        let mut rng = SeededRng::new(seed);
        let (_backend, mut writer, _committer) = database();
        let auth = enabled(&mut writer);
        for _ in 0..100 {
            let key = ["a", "b", "c"][rng.below(3) as usize];
            let end = ["", "\0", "d", "e", "f", "g"][rng.below(6) as usize];
            let new = permission(key, end, [Read, Write, Readwrite][rng.below(3) as usize]);
            let types = || -> Vec<i32> {
                let all = auth.role_permissions("writer").expect("a role").into_iter();
                all.filter(|known| known.key == key && known.range_end == end)
                    .map(|known| known.perm_type)
                    .collect()
            };
            let before = types().len();
            let plan = (!rng.one_in(4)).then(|| auth.plan_grant("writer", &new).expect("room"));
            if plan == Some(GrantPlan::RevokeFirst) {
                auth.role_revoke_permission("writer", &new.key, &new.range_end, &mut writer)
                    .expect("a permission");
            }
            if plan != Some(GrantPlan::Nothing) {
                auth.role_grant_permission("writer", Some(&new), &mut writer).expect("a role");
            }
            let types = types();
            let is_alone = types.iter().all(|kind| *kind == new.perm_type);
            assert_eq!(auth.has_conflict("writer", &new), !is_alone);
            assert!(is_alone || auth.roles_with_conflicts() == ["writer"]);
            if plan.is_some() {
                assert!(is_alone && (1..=before.max(1)).contains(&types.len()), "{types:?}");
            }
        }
    }
}

#[test]
fn a_user_and_a_role_have_a_limited_size() {
    let (_backend, mut writer, _committer) = database();
    let auth = enabled(&mut writer);
    let half = |letter: &str| letter.repeat(RECORD_BYTES_MAX / 2);
    let first = permission(&half("a"), "", permission::Type::Read);
    assert_eq!(auth.plan_grant("writer", &first), Ok(GrantPlan::Grant));
    auth.role_grant_permission("writer", Some(&first), &mut writer).expect("a role");
    let second = permission(&half("b"), "", permission::Type::Read);
    let error = auth.plan_grant("writer", &second).expect_err("no room");
    assert!(error.text().contains("at most 16777216"), "{error}");
    let other_type = permission(&half("a"), "", permission::Type::Write);
    assert_eq!(auth.plan_grant("writer", &other_type), Ok(GrantPlan::Grant));

    assert_eq!(auth.check_room_for_role("alice", &half("a")), Ok(()));
    assert!(auth.check_room_for_role("alice", &half("aa")).is_err());
}
