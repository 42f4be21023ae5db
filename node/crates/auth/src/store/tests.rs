//! Tests of the rules. `tests/e2e` compares all requests and their errors with etcd.

use std::path::Path;
use std::sync::Arc;

use backend::{Backend, Committer, Options};
use platform::{MemDisk, Rng, SeededRng};

use super::*;

const LETTERS: &str = "abcdefghijklmnop";

fn database() -> (Backend, Writer, Committer) {
    let options = Options {
        growth_bytes: 1 << 16,
        map_bytes: 1 << 20,
        ..Options::default()
    };
    Backend::open(Arc::new(MemDisk::new()), Path::new("db"), options).expect("a new database")
}

fn config() -> Config {
    Config {
        simple_token_ttl: Some(Duration::from_secs(300)),
        bcrypt_cost: 4,
    }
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
    Identity {
        user: user.to_owned(),
        revision: auth.revision(),
    }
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
    auth.role_grant_permission("writer", Some(&write), writer)
        .expect("a permission");
    auth.user_grant_role("alice", "writer", writer)
        .expect("a role");
    auth.enable(writer).expect("a root user");
    auth
}

#[test]
fn permissions_are_checked_only_while_authentication_is_enabled() {
    let (_backend, mut writer, _committer) = database();
    let auth = enabled(&mut writer);
    let alice = identity(&auth, "alice");
    assert_eq!(auth.check(&alice).write(b"a", b""), Ok(()));
    assert_eq!(
        auth.check(&alice).read(b"a", b""),
        Err(Error::PermissionDenied)
    );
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
    auth.role_revoke_permission("writer", b"a", b"", &mut writer)
        .expect("a permission");
    assert_eq!(
        auth.check(&alice).write(b"a", b""),
        Err(Error::AuthOldRevision)
    );
    let alice = identity(&auth, "alice");
    assert_eq!(
        auth.check(&alice).write(b"a", b""),
        Err(Error::PermissionDenied)
    );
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
    auth.user_change_password(&change, &mut writer)
        .expect("a user");
    assert_eq!(auth.token_user(&token, now), None);
    assert_eq!(
        &auth.password_hash("alice").expect("a hash").0[..],
        b"other"
    );
}

/// `base64` wraps its output, and Go accepts that.
#[test]
fn a_password_hash_may_contain_line_breaks() {
    let (_backend, mut writer, _committer) = database();
    let auth = Auth::load(&writer.view(), config()).expect("an empty store");
    let wrapped = pb::AuthUserAddRequest {
        hashed_password: "aGFz\r\naB==\n".to_owned(),
        ..add("alice")
    };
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
    for (number, line) in include_str!("../../testdata/grants.txt")
        .lines()
        .enumerate()
    {
        let (grants, expected) = line.split_once(" = ").expect("grants and a result");
        let role = format!("role{number}");
        auth.role_add(&role, &mut writer).expect("a new role");
        for grant in grants.split(' ') {
            let (key, range_end) = grant.split_once('-').expect("a range");
            let new = permission(key, range_end, permission::Type::Read);
            auth.role_grant_permission(&role, Some(&new), &mut writer)
                .expect("a valid range");
        }
        let permissions = auth.role_permissions(&role).expect("the role");
        let ranges = permissions.iter().map(|permission| {
            let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
            format!("{}-{}", text(&permission.key), text(&permission.range_end))
        });
        assert_eq!(
            ranges.collect::<Vec<_>>().join(" "),
            expected,
            "line {number}"
        );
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
        let (user, role, key, end) = (name(), name(), name(), name());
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
        assert_eq!(
            (loaded.users(), loaded.roles()),
            (auth.users(), auth.roles())
        );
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
        follower
            .login(&login, index, Duration::ZERO)
            .expect("a login")
    });
    let valid_after_snapshot = |writer: &mut Writer| {
        follower.reload(&writer.view()).expect("a valid store");
        let is_valid = |token: &String| follower.token_user(token, Duration::ZERO).is_some();
        tokens.each_ref().map(is_valid)
    };
    leader.role_add("other", &mut writer).expect("a role");
    assert_eq!(valid_after_snapshot(&mut writer), [true; 3]);
    for name in ["alice", "bob"] {
        leader.user_delete(name, &mut writer).expect("a user");
    }
    let again = pb::AuthUserAddRequest {
        hashed_password: BASE64.encode("another hash"),
        ..add("bob")
    };
    leader.user_add(&again, &mut writer).expect("a user");
    assert_eq!(valid_after_snapshot(&mut writer), [true, false, false]);
    leader.disable(&mut writer);
    assert_eq!(valid_after_snapshot(&mut writer), [false; 3]);
}
