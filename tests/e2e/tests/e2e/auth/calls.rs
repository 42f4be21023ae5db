//! The calls that `auth.rs` compares, in the order in which they are sent: user, method, request.

use std::fmt::Debug;

use api::authpb::permission::Type;
use api::authpb::{Permission, UserAddOptions};
use api::etcdserverpb as pb;
use bytes::Bytes;
use prost::Message;

use crate::api::calls::{
    ALARM, COMPACT, Call, DELETE, GRANT, HASH, HASH_KV, KEEP_ALIVE, LEASES, MEMBER_ID, PUT, RANGE,
    REVOKE, STATUS, STREAM, TIME_TO_LIVE, TXN, WATCH, compare, create, delete, delete_op, on, op,
    put, put_op, range, range_op, since, txn, txn_op,
};
use crate::api::wire::{Step, framed, framed_bytes};

/// The longest password that bcrypt accepts.
const PASSWORD_BYTES_MAX: usize = 72;

/// A caller with the token that the last login of this name returned.
#[derive(Clone, Copy)]
struct User(&'static str);

/// A caller without a token.
const NOBODY: User = User("");
const ROOT: User = User("root");
/// Has permissions of all kinds, see [`permissions`].
const ALICE: User = User("alice");
/// Has no roles.
const BOB: User = User("bob");
/// May read the key `a`, and nothing else.
const CAROL: User = User("carol");
/// May read and write all keys, but does not have the role `root`.
const ERIN: User = User("erin");

/// The calls for simple tokens, the default.
pub(super) fn all() -> Vec<Call> {
    let parts = [
        disabled(),
        users(),
        roles(),
        enable(),
        management(),
        permissions(),
        writes(),
        txns(),
        watches(),
        leases(),
        members_and_maintenance(),
        advisories(),
        tokens(),
        changes(),
        disable(),
    ];
    parts.into_iter().flatten().collect()
}

fn auth(method: &str) -> String {
    format!("/etcdserverpb.Auth/{method}")
}

fn text(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn permission(kind: i32, key: &str, end: &str) -> Permission {
    Permission { perm_type: kind, key: text(key), range_end: text(end) }
}

const READ: i32 = Type::Read as i32;
const WRITE: i32 = Type::Write as i32;
const READ_WRITE: i32 = Type::Readwrite as i32;

/// Logs in, and saves the token under the name of the user.
fn login(name: &'static str, password: &str) -> Call {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
    Call::unary(name, &auth("Authenticate"), &request).saved_as(name).masked(|payload| {
        let response =
            pb::AuthenticateResponse::decode(payload.clone()).expect("the response is valid");
        let token = match response.token.split('.').collect::<Vec<_>>()[..] {
            [random, index] if index.parse::<u64>().is_ok() => {
                let letters = random.bytes().all(|byte| byte.is_ascii_alphabetic());
                format!("{} letters: {letters}", random.len())
            }
            // The expiry of a JSON Web Token may be a second later on one side.
            ref parts => format!("{} parts", parts.len()),
        };
        pb::AuthenticateResponse { token, ..response }.encode_to_vec().into()
    })
}

impl User {
    fn call(self, path: &str, request: &(impl Message + Debug)) -> Call {
        self.identify(Call::unary(&format!("{}: {request:?}", self.0), path, request))
    }

    fn stream(self, name: &str, path: &str, steps: Vec<Step>) -> Call {
        self.identify(Call::new(&format!("{}: {name}", self.0), path, steps))
    }

    fn identify(self, call: Call) -> Call {
        match self.0 {
            "" => call,
            name => call.token("token", "", name),
        }
    }

    fn status(self) -> Call {
        self.call(&auth("AuthStatus"), &pb::AuthStatusRequest {})
    }

    fn enable(self) -> Call {
        self.call(&auth("AuthEnable"), &pb::AuthEnableRequest {})
    }

    fn disable(self) -> Call {
        self.call(&auth("AuthDisable"), &pb::AuthDisableRequest {})
    }

    fn user_add(self, name: &str, password: &str) -> Call {
        let request = pb::AuthUserAddRequest {
            name: name.to_owned(),
            password: password.to_owned(),
            ..Default::default()
        };
        self.call(&auth("UserAdd"), &request)
    }

    fn user_get(self, name: &str) -> Call {
        let name = name.to_owned();
        self.call(&auth("UserGet"), &pb::AuthUserGetRequest { name })
    }

    fn user_list(self) -> Call {
        self.call(&auth("UserList"), &pb::AuthUserListRequest {})
    }

    fn user_delete(self, name: &str) -> Call {
        let name = name.to_owned();
        self.call(&auth("UserDelete"), &pb::AuthUserDeleteRequest { name })
    }

    fn change_password(self, name: &str, password: &str) -> Call {
        let request = pb::AuthUserChangePasswordRequest {
            name: name.to_owned(),
            password: password.to_owned(),
            ..Default::default()
        };
        self.call(&auth("UserChangePassword"), &request)
    }

    fn grant_role(self, user: &str, role: &str) -> Call {
        let request = pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
        self.call(&auth("UserGrantRole"), &request)
    }

    fn revoke_role(self, user: &str, role: &str) -> Call {
        let request =
            pb::AuthUserRevokeRoleRequest { name: user.to_owned(), role: role.to_owned() };
        self.call(&auth("UserRevokeRole"), &request)
    }

    fn role_add(self, name: &str) -> Call {
        let name = name.to_owned();
        self.call(&auth("RoleAdd"), &pb::AuthRoleAddRequest { name })
    }

    fn role_get(self, role: &str) -> Call {
        let role = role.to_owned();
        self.call(&auth("RoleGet"), &pb::AuthRoleGetRequest { role })
    }

    fn role_list(self) -> Call {
        self.call(&auth("RoleList"), &pb::AuthRoleListRequest {})
    }

    fn role_delete(self, role: &str) -> Call {
        let role = role.to_owned();
        self.call(&auth("RoleDelete"), &pb::AuthRoleDeleteRequest { role })
    }

    fn grant(self, role: &str, kind: i32, key: &str, end: &str) -> Call {
        let request = pb::AuthRoleGrantPermissionRequest {
            name: role.to_owned(),
            perm: Some(permission(kind, key, end)),
        };
        self.call(&auth("RoleGrantPermission"), &request)
    }

    fn revoke(self, role: &str, key: &str, end: &str) -> Call {
        let request = pb::AuthRoleRevokePermissionRequest {
            role: role.to_owned(),
            key: text(key),
            range_end: text(end),
        };
        self.call(&auth("RoleRevokePermission"), &request)
    }

    fn range(self, key: &str, end: &str) -> Call {
        self.call(RANGE, &range(key, end))
    }

    fn put(self, key: &str, value: &str) -> Call {
        self.call(PUT, &put(key, value))
    }

    fn put_with_lease(self, key: &str, lease: i64) -> Call {
        let request = pb::PutRequest { lease, ..put(key, "leased") };
        self.call(PUT, &request)
    }

    /// A txn whose branch `success` runs.
    fn txn(self, success: Vec<pb::RequestOp>, failure: Vec<pb::RequestOp>) -> Call {
        self.call(TXN, &txn(vec![], success, failure))
    }

    fn watch(self, request: pb::WatchCreateRequest) -> Call {
        let name = format!("{request:?}");
        let steps = vec![create(request), Step::Expect(1)];
        self.stream(&name, WATCH, steps)
    }

    fn keep_alive(self, id: i64) -> Call {
        let request = framed(&pb::LeaseKeepAliveRequest { id });
        let steps = vec![Step::Send(request), Step::Expect(1), Step::Close];
        self.stream(&format!("lease {id}"), KEEP_ALIVE, steps)
    }

    fn time_to_live(self, id: i64, keys: bool) -> Call {
        self.call(TIME_TO_LIVE, &pb::LeaseTimeToLiveRequest { id, keys }).masked(|payload| {
            // The remaining TTL may be a second less on one side.
            let mut response = pb::LeaseTimeToLiveResponse::decode(payload.clone())
                .expect("the response is valid");
            response.ttl = response.ttl.min(0);
            response.keys.sort();
            response.encode_to_vec().into()
        })
    }

    fn leases(self) -> Call {
        self.call(LEASES, &pb::LeaseLeasesRequest {}).masked(|payload| {
            let mut response =
                pb::LeaseLeasesResponse::decode(payload.clone()).expect("the response is valid");
            response.leases.sort_by_key(|lease| lease.id);
            response.encode_to_vec().into()
        })
    }

    /// Every method that changes or reads users, roles or the auth status, except a login. Neither
    /// the user `x` nor the role `x` exists.
    fn every_auth_method(self) -> Vec<Call> {
        vec![
            self.status(),
            self.user_add("", ""),
            self.user_get("x"),
            self.user_list(),
            self.user_delete("x"),
            self.change_password("x", "x"),
            self.grant_role("x", "x"),
            self.revoke_role("x", "x"),
            self.role_add(""),
            self.role_get("x"),
            self.role_list(),
            self.role_delete("x"),
            self.grant("x", READ, "a", ""),
            self.revoke("x", "a", ""),
        ]
    }
}

/// Adds the name of the case to the names of its calls.
fn case(name: &str, mut calls: Vec<Call>) -> Vec<Call> {
    for call in &mut calls {
        call.name = format!("{name}: {}", call.name);
    }
    calls
}

fn disabled() -> Vec<Call> {
    let mut calls = vec![
        NOBODY.status(),
        login("root", "x").expected("authentication is not enabled"),
        NOBODY.disable(),
        NOBODY.enable().expected("root user does not exist"),
        NOBODY.range("a", "").header("token", "ignored without auth").expected("grpc-status: 0"),
    ];
    for key in ["a", "b", "c", "d", "e", "m", "n", "o", "q", "q1", "x", "y"] {
        calls.push(NOBODY.put(key, "1"));
    }
    calls.push(NOBODY.put("secret", "hidden"));
    calls
}

fn users() -> Vec<Call> {
    let longest = "p".repeat(PASSWORD_BYTES_MAX);
    let too_long = "p".repeat(PASSWORD_BYTES_MAX + 1);
    let no_password = |name: &str, password: &str, hashed_password: &str| {
        let request = pb::AuthUserAddRequest {
            name: name.to_owned(),
            password: password.to_owned(),
            options: Some(UserAddOptions { no_password: true }),
            hashed_password: hashed_password.to_owned(),
        };
        NOBODY.call(&auth("UserAdd"), &request)
    };
    let user_add = auth("UserAdd");
    vec![
        NOBODY.user_add("", "x").expected("user name is empty"),
        NOBODY.user_add("", &too_long).expected("72 bytes"),
        NOBODY.user_add("alice", "alice's password"),
        NOBODY.user_add("alice", "x").expected("user name already exists"),
        NOBODY.user_add("alice", &too_long).expected("72 bytes"),
        NOBODY.user_add("long", &longest),
        NOBODY.user_add("empty", ""),
        NOBODY.user_add("a/user name: \u{e9}\n", "x"),
        no_password("certificate", "", ""),
        no_password("with a password", "x", ""),
        no_password("with an invalid hash", "", "!"),
        // The member hashes the password itself, whatever the client sends.
        NOBODY.call(
            &user_add,
            &pb::AuthUserAddRequest {
                name: "hashed".to_owned(),
                password: "x".to_owned(),
                options: Some(UserAddOptions { no_password: false }),
                hashed_password: "!".to_owned(),
            },
        ),
        Call::new(
            "a name that is not UTF-8",
            &user_add,
            vec![Step::Send(framed_bytes(0, b"\x0a\x01\xff")), Step::Close],
        )
        .differs("cannot parse invalid wire-format data"),
        NOBODY.user_get("alice"),
        NOBODY.user_get("").expected("user name not found"),
        NOBODY.user_get("x").expected("user name not found"),
        NOBODY.user_list(),
        NOBODY.change_password("x", "x").expected("user name not found"),
        NOBODY.change_password("alice", &too_long).expected("72 bytes"),
        NOBODY.change_password("alice", "alice"),
        NOBODY.change_password("certificate", "x"),
        NOBODY.user_delete("x").expected("user name not found"),
        NOBODY.user_delete("hashed"),
        NOBODY.user_delete("hashed").expected("user name not found"),
        NOBODY.user_list(),
        NOBODY.status(),
    ]
}

fn roles() -> Vec<Call> {
    let mut calls = vec![
        NOBODY.role_add("").expected("role name is empty"),
        NOBODY.role_add("one"),
        NOBODY.role_add("one").expected("role name already exists"),
        NOBODY.role_add("two"),
        NOBODY.role_add("three"),
        NOBODY.role_get("one"),
        NOBODY.role_get("x").expected("role name not found"),
        NOBODY.role_get("").expected("role name not found"),
        NOBODY.role_get("root").expected("role name not found"),
        NOBODY.role_list(),
        NOBODY.grant_role("x", "one").expected("user name not found"),
        NOBODY.grant_role("alice", "x").expected("role name not found"),
        NOBODY.grant_role("alice", "three"),
        NOBODY.grant_role("alice", "one"),
        NOBODY.grant_role("alice", "one"),
        NOBODY.grant_role("alice", "two"),
        NOBODY.user_get("alice"),
        NOBODY.revoke_role("x", "one").expected("user name not found"),
        NOBODY.revoke_role("alice", "x").expected("role is not granted to the user"),
        NOBODY.role_delete("x").expected("role name not found"),
        // The role is also taken from its users.
        NOBODY.role_delete("three"),
        NOBODY.user_get("alice"),
        NOBODY
            .call(
                &auth("RoleGrantPermission"),
                &pb::AuthRoleGrantPermissionRequest { name: "one".to_owned(), perm: None },
            )
            .expected("permission not given"),
        NOBODY.grant("x", READ, "a", "").expected("role name not found"),
    ];
    for (key, end) in [("", ""), ("", "\0"), ("", "b"), ("b", "a"), ("a", "a")] {
        let call = NOBODY.grant("one", READ, key, end);
        calls.push(call.expected("invalid auth management"));
    }
    // A type that does not exist grants nothing.
    calls.push(NOBODY.grant("one", 5, "secret", ""));
    for (role, kind, key, end) in [
        ("one", READ, "a", ""),
        ("one", READ_WRITE, "a", ""),
        ("one", READ, "b", "d"),
        ("one", WRITE, "d", "f"),
        ("one", READ_WRITE, "m", "n"),
        ("one", READ, "q", ""),
        ("one", READ, "b", "c"),
        // Together with those of the first role, these permissions form longer ranges.
        ("two", READ_WRITE, "n", "p"),
        ("two", READ, "q\0", "r"),
        ("two", READ, "x", "\0"),
    ] {
        calls.push(NOBODY.grant(role, kind, key, end));
    }
    calls.extend([
        NOBODY.role_get("one"),
        NOBODY.role_get("two"),
        NOBODY.revoke("x", "a", "").expected("role name not found"),
        NOBODY.revoke("one", "a", "b").expected("permission is not granted to the role"),
        NOBODY.revoke("one", "b", "c"),
        NOBODY.role_get("one"),
        NOBODY.role_add("many"),
    ]);
    // etcd sorts the permissions of a role by their keys only. With more than 12 permissions, the
    // order of equal keys depends on its Go version.
    for number in 0..10 {
        let key = ["k", "i", "l", "j"][number * 7 % 4];
        let end = format!("m{:02}", number * 11 % 30);
        calls.push(NOBODY.grant("many", READ, key, &end));
    }
    calls.extend([
        // etcd changes only the first permission of a key; `defects.rs` has a grant for a later one.
        NOBODY.grant("many", WRITE, "k", "m00"),
        NOBODY.role_get("many"),
        NOBODY.revoke("many", "k", "m14"),
        NOBODY.role_get("many"),
        NOBODY.user_add("bob", "bob"),
        NOBODY.user_add("carol", "carol"),
        NOBODY.user_add("erin", "erin"),
        NOBODY.role_add("a"),
        NOBODY.grant("a", READ, "a", ""),
        NOBODY.grant_role("carol", "a"),
        NOBODY.role_add("everything"),
        NOBODY.grant("everything", READ_WRITE, "\0", "\0"),
        NOBODY.grant_role("erin", "everything"),
    ]);
    calls
}

fn enable() -> Vec<Call> {
    vec![
        NOBODY.user_add("root", "root"),
        NOBODY.enable().expected("root user does not have root role"),
        // The role needs no entry.
        NOBODY.grant_role("root", "root"),
        NOBODY.enable(),
        NOBODY.status(),
        login("root", "root"),
        ROOT.enable(),
        ROOT.status(),
        login("root", "x").expected("authentication failed, invalid user ID or password"),
        login("", "").expected("authentication failed"),
        login("x", "x").expected("authentication failed"),
        login("certificate", "").expected("password was given for no password user"),
        login("certificate", "x").expected("password was given for no password user"),
        login("long", &"p".repeat(PASSWORD_BYTES_MAX)),
        login("long", &"p".repeat(PASSWORD_BYTES_MAX + 1)),
        login("long", &"p".repeat(PASSWORD_BYTES_MAX - 1)).expected("authentication failed"),
        login("empty", ""),
        login("empty", "x").expected("authentication failed"),
        login("alice", "alice's password").expected("authentication failed"),
        login("alice", "alice"),
        login("bob", "bob"),
        login("carol", "carol"),
        login("erin", "erin"),
    ]
}

fn management() -> Vec<Call> {
    let mut calls = Vec::new();
    for user in [NOBODY, BOB, ERIN, ROOT] {
        calls.extend(user.every_auth_method());
    }
    for user in [NOBODY, BOB, ERIN] {
        calls.extend([user.enable(), user.disable()]);
    }
    let message = "invalid auth management";
    calls.extend([
        ROOT.user_delete("root").expected(message),
        ROOT.revoke_role("root", "root").expected(message),
        ROOT.role_delete("root").expected(message),
        ROOT.revoke_role("root", "one").expected("role is not granted"),
        ROOT.role_add("root"),
        ROOT.role_get("root"),
        ROOT.role_delete("root").expected(message),
        ROOT.role_list(),
        ROOT.user_get("root"),
        // Users may read their own entry and their own roles.
        ALICE.user_get("alice").expected("one"),
        ALICE.user_get("root").expected("permission denied"),
        ALICE.role_get("one").expected("grpc-status: 0"),
        ALICE.role_get("everything").expected("permission denied"),
        NOBODY.user_get(""),
    ]);
    calls
}

/// Ranges at, in, around and between the permissions of the users.
const RANGES: &[(&str, &str)] = &[
    ("a", ""),
    ("a", "a"),
    ("a", "a\0"),
    ("a", "b"),
    ("a", "c"),
    ("a", "\0"),
    ("a\0", ""),
    ("b", ""),
    ("b", "b"),
    ("b", "c"),
    ("b", "d"),
    ("b", "d\0"),
    ("b", "f"),
    ("c", "b"),
    ("c", "a"),
    ("d", ""),
    ("d", "b"),
    ("d", "e"),
    ("d", "f"),
    ("f", ""),
    ("f", "a"),
    ("f", "m"),
    ("m", "n"),
    ("m", "p"),
    ("m", "p\0"),
    ("mm", "nn"),
    ("n", "m"),
    ("o", "m"),
    ("p", ""),
    ("q", ""),
    ("q", "q\0"),
    ("q", "r"),
    ("q\0", "r"),
    ("secret", ""),
    ("w", "\0"),
    ("x", ""),
    ("x", "y"),
    ("x", "\0"),
    ("x", "a"),
    ("y", "\0"),
    ("y", "x"),
    ("zzz", ""),
    ("\0", ""),
    ("\0", "\0"),
    ("\0", "a"),
    ("", ""),
    ("", "\0"),
    ("", "b"),
];

/// Reads and watches check the permission to read, a deletion that is to write. The deletion is in
/// the branch of a txn that does not run.
fn permissions() -> Vec<Call> {
    let mut calls = Vec::new();
    for &(key, end) in RANGES {
        for user in [ALICE, CAROL, ERIN] {
            calls.extend([
                user.range(key, end),
                user.watch(on(key, end)),
                user.txn(vec![], vec![delete_op(key, end)]),
            ]);
        }
    }
    for user in [NOBODY, BOB, ALICE, ROOT] {
        for (key, end) in [("a", ""), ("b", "d"), ("x", "\0"), ("secret", "")] {
            let serializable = pb::RangeRequest { serializable: true, ..range(key, end) };
            calls.extend([
                user.range(key, end),
                user.call(RANGE, &serializable),
                user.call(STREAM, &range(key, end)),
                user.watch(on(key, end)),
            ]);
        }
    }
    calls
}

fn writes() -> Vec<Call> {
    let mut calls = Vec::new();
    let with_previous = |key: &str| pb::PutRequest { prev_kv: true, ..put(key, "3") };
    let deletion = |key: &str, end: &str, prev_kv: bool| pb::DeleteRangeRequest {
        prev_kv,
        ..delete(key, end)
    };
    for user in [NOBODY, BOB, CAROL, ALICE, ERIN, ROOT] {
        for key in ["a", "b", "d", "m", "x", "secret"] {
            calls.extend([user.put(key, "2"), user.call(PUT, &with_previous(key))]);
        }
    }
    calls.extend([
        // Invalid requests are rejected before the permission is checked, or after it.
        BOB.put("", "x").expected("key is not provided"),
        BOB.put_with_lease("a", 999).expected("permission denied"),
        ALICE.put_with_lease("a", 999).expected("requested lease not found"),
        BOB.call(PUT, &pb::PutRequest { ignore_value: true, ..put("missing", "") })
            .expected("permission denied"),
        BOB.call(RANGE, &pb::RangeRequest { revision: 100_000, ..range("a", "") })
            .expected("permission denied"),
        ALICE.call(DELETE, &deletion("d", "f", true)),
        ALICE.call(DELETE, &deletion("d", "f", false)),
        ALICE.call(DELETE, &deletion("d", "g", false)),
        ALICE.call(DELETE, &deletion("m", "p", true)),
        ALICE.call(DELETE, &deletion("secret", "", false)),
        BOB.call(DELETE, &deletion("missing", "", false)),
        NOBODY.call(DELETE, &deletion("a", "", false)),
        ROOT.range("\0", "\0"),
    ]);
    for user in [NOBODY, BOB, ERIN, ROOT] {
        let request = pb::CompactionRequest { revision: 5, physical: true };
        calls.push(user.call(COMPACT, &request));
    }
    calls
}

fn txns() -> Vec<Call> {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    let exists = |key: &str, end: &str| pb::Compare {
        range_end: text(end),
        ..compare(
            key,
            CompareResult::Greater,
            CompareTarget::Version,
            Some(TargetUnion::Version(0)),
        )
    };
    let put_a = || put_op("a", "txn");
    let mut calls = Vec::new();
    for user in [NOBODY, BOB, ALICE] {
        calls.extend([
            user.txn(vec![], vec![]),
            user.txn(vec![range_op("a", "")], vec![]),
            user.txn(vec![put_a()], vec![]),
            user.txn(vec![txn_op(vec![], vec![])], vec![]),
        ]);
    }
    // Each of these contains one operation that alice may not do, in a txn that writes, and in one
    // that only reads.
    for forbidden in [
        range_op("secret", ""),
        range_op("a", "c"),
        put_op("b", "x"),
        put_op("secret", "x"),
        delete_op("a", "b\0"),
    ] {
        let inner = || vec![forbidden.clone()];
        calls.extend([
            ALICE.txn(inner(), vec![]),
            ALICE.txn(vec![], inner()),
            ALICE.txn(vec![put_a(), forbidden.clone()], vec![]),
            ALICE.txn(vec![put_a()], inner()),
            ALICE.txn(vec![put_a(), txn_op(inner(), vec![])], vec![]),
            ALICE.txn(vec![put_a()], vec![txn_op(vec![txn_op(vec![], inner())], vec![])]),
        ]);
    }
    for compares in [
        vec![exists("a", "")],
        vec![exists("b", "d")],
        vec![exists("d", "")],
        vec![exists("a", ""), exists("secret", "")],
        vec![exists("a", "\0")],
        vec![exists("d", "b")],
    ] {
        calls.extend([
            ALICE.call(TXN, &txn(compares.clone(), vec![range_op("a", "")], vec![])),
            ALICE.call(TXN, &txn(compares.clone(), vec![put_a()], vec![])),
            ALICE.txn(
                vec![op(pb::request_op::Request::RequestTxn(txn(compares, vec![put_a()], vec![])))],
                vec![],
            ),
        ]);
    }
    calls.push(ALICE.range("a", ""));
    calls
}

fn watches() -> Vec<Call> {
    use Step::Expect;
    let with_previous = pb::WatchCreateRequest { prev_kv: true, ..since(15, "a", "") };
    vec![
        ALICE.stream(
            "three watches, one of them denied",
            WATCH,
            vec![
                create(on("a", "")),
                Expect(1),
                create(on("secret", "")),
                Expect(1),
                create(on("b", "d")),
                Expect(1),
            ],
        ),
        ALICE.stream("history", WATCH, vec![create(with_previous), Expect(2)]).expected("txn"),
        ALICE.watch(since(-1, "secret", "")),
        ALICE.stream("compacted", WATCH, vec![create(since(2, "a", "")), Expect(2)]),
        BOB.watch(since(2, "a", "")).expected("permission denied"),
        NOBODY.watch(on("a", "")).expected("user name is empty"),
        NOBODY.watch(on("a", "")).header("token", "invalid").expected("invalid auth token"),
    ]
}

/// Leases by the keys that are attached to them.
const EMPTY: i64 = 1;
const WITH_SECRET: i64 = 2;
const WITH_A: i64 = 3;
/// Alice may read the key, but not write it.
const WITH_B: i64 = 4;
/// Alice may write the key, but not read it.
const WITH_D: i64 = 5;
const UNKNOWN: i64 = 6;

fn leases() -> Vec<Call> {
    let grant = |id: i64| pb::LeaseGrantRequest { id, ttl: 5000 };
    let mut calls = vec![
        NOBODY.call(GRANT, &grant(EMPTY)).expected("user name is empty"),
        BOB.call(GRANT, &grant(EMPTY)),
        ALICE.call(GRANT, &grant(WITH_SECRET)),
        ALICE.call(GRANT, &grant(WITH_A)),
        ROOT.call(GRANT, &grant(WITH_B)),
        ROOT.call(GRANT, &grant(WITH_D)),
        ALICE.leases(),
        ROOT.put_with_lease("secret", WITH_SECRET),
        ROOT.put_with_lease("a", WITH_A),
        ROOT.put_with_lease("b", WITH_B),
        ROOT.put_with_lease("d", WITH_D),
    ];
    for user in [NOBODY, BOB, CAROL, ALICE, ERIN, ROOT] {
        calls.push(user.leases());
        for lease in [EMPTY, WITH_SECRET, WITH_A, WITH_B, WITH_D, UNKNOWN] {
            calls.extend([
                user.keep_alive(lease),
                user.time_to_live(lease, false),
                user.time_to_live(lease, true),
            ]);
        }
    }
    // A user who may not write the other keys of a lease cannot attach a key to it.
    for lease in [WITH_SECRET, WITH_B, WITH_D] {
        calls.extend([ALICE.put_with_lease("m", lease), ROOT.call(RANGE, &range("m", ""))]);
    }
    for user in [NOBODY, BOB, ALICE, ROOT] {
        for id in [EMPTY, WITH_SECRET, WITH_A, WITH_B, WITH_D, UNKNOWN] {
            calls.push(user.call(REVOKE, &pb::LeaseRevokeRequest { id }));
        }
    }
    calls.extend([ROOT.leases(), ROOT.range("\0", "\0")]);
    calls
}

fn members_and_maintenance() -> Vec<Call> {
    let cluster = |method: &str| format!("/etcdserverpb.Cluster/Member{method}");
    let maintenance = |method: &str| format!("/etcdserverpb.Maintenance/{method}");
    let alarm = |action: i32, alarm: i32| pb::AlarmRequest { action, member_id: 42, alarm };
    let mut calls = Vec::new();
    for user in [NOBODY, BOB, ERIN, ROOT] {
        calls.extend([
            user.call(&cluster("List"), &pb::MemberListRequest { linearizable: true }),
            user.call(&cluster("List"), &pb::MemberListRequest { linearizable: false }),
            user.call(
                &cluster("Add"),
                &pb::MemberAddRequest {
                    peer_urls: vec!["http://127.0.0.1:1".to_owned()],
                    is_learner: false,
                },
            ),
            user.call(&cluster("Remove"), &pb::MemberRemoveRequest { id: 1 }),
            user.call(&cluster("Promote"), &pb::MemberPromoteRequest { id: 1 }),
            user.call(&cluster("Promote"), &pb::MemberPromoteRequest { id: MEMBER_ID }),
            user.call(
                &cluster("Update"),
                &pb::MemberUpdateRequest {
                    id: 1,
                    peer_urls: vec!["http://127.0.0.1:9".to_owned()],
                },
            ),
            user.call(STATUS, &pb::StatusRequest {}).masked(|payload| {
                let status =
                    pb::StatusResponse::decode(payload.clone()).expect("the response is valid");
                pb::StatusResponse {
                    db_size: 0,
                    db_size_in_use: 0,
                    raft_index: 0,
                    raft_applied_index: 0,
                    ..status
                }
                .encode_to_vec()
                .into()
            }),
            // The whole database, which also contains what differs between the programs.
            user.call(HASH, &pb::HashRequest {}).masked(|payload| {
                let response =
                    pb::HashResponse::decode(payload.clone()).expect("the response is valid");
                pb::HashResponse { hash: 0, ..response }.encode_to_vec().into()
            }),
            user.call(HASH_KV, &pb::HashKvRequest { revision: 0 }),
            user.call(&maintenance("Defragment"), &pb::DefragmentRequest {}),
            user.call(&maintenance("MoveLeader"), &pb::MoveLeaderRequest { target_id: 5 }),
            user.call(
                &maintenance("Downgrade"),
                &pb::DowngradeRequest { action: 0, version: "3.6.0".to_owned() },
            ),
            cancel_downgrade(user),
            user.call("/grpc.health.v1.Health/Check", &api::health::HealthCheckRequest::default()),
            // Read, raise, read, disarm.
            user.call(ALARM, &alarm(0, 0)),
            user.call(ALARM, &alarm(1, 1)),
            user.call(ALARM, &alarm(0, 0)),
            user.call(ALARM, &alarm(2, 1)),
        ]);
    }
    for (user, denied) in
        [(NOBODY, "user name is empty"), (BOB, "permission denied"), (ERIN, "permission denied")]
    {
        // etcd checks the URLs first.
        let invalid = user.call(&cluster("Add"), &pb::MemberAddRequest::default());
        calls.extend([
            invalid.differs(denied),
            user.call(&maintenance("Snapshot"), &pb::SnapshotRequest {}),
        ]);
    }
    // Alarms are checked before permissions.
    for kind in [1, 2] {
        calls.extend([
            BOB.call(ALARM, &alarm(1, kind)),
            BOB.put("secret", "x"),
            BOB.range("secret", ""),
            BOB.txn(vec![put_op("secret", "x")], vec![]),
            BOB.txn(vec![range_op("secret", "")], vec![]),
            BOB.call(DELETE, &delete("secret", "")),
            NOBODY.call(GRANT, &pb::LeaseGrantRequest { id: 7, ttl: 5000 }),
            BOB.call(GRANT, &pb::LeaseGrantRequest { id: 7, ttl: 5000 }),
            ROOT.user_add("during an alarm", "x"),
            ROOT.user_delete("during an alarm"),
            ROOT.call(ALARM, &alarm(2, kind)),
        ]);
    }
    calls
}

/// Published weaknesses of etcd's auth, each with the calls that used to succeed.
///
/// CVE-2021-28235 (a password in a debug page) has its own test in `auth.rs`, and the JSON Web
/// Token without a user that ended a member is in `jwt.txt`.
fn advisories() -> Vec<Call> {
    let denied = "permission denied";
    let empty = "user name is empty";
    let nested = |request: pb::RequestOp| {
        let inner = txn_op(vec![request], vec![]);
        CAROL.txn(vec![inner], vec![]).expected(denied)
    };
    let leased = |lease: i64| {
        op(pb::request_op::Request::RequestPut(pb::PutRequest { lease, ..put("a", "x") }))
    };
    let previous =
        op(pb::request_op::Request::RequestPut(pb::PutRequest { prev_kv: true, ..put("d", "x") }));
    let grant = pb::LeaseGrantRequest { id: 8, ttl: 5000 };
    let parts = [
        case(
            "GHSA-xg4h-6gfc-h4m8, a watch from a single readable key on",
            vec![
                CAROL.watch(on("a", "\0")).expected(denied),
                CAROL.watch(on("a", "b")).expected(denied),
                CAROL.watch(on("a", "")),
            ],
        ),
        case(
            "CVE-2026-44283, PrevKv and leases of puts in a txn",
            vec![
                ROOT.call(GRANT, &grant),
                ROOT.put_with_lease("secret", grant.id),
                ROOT.put("d", "hidden"),
                ALICE.txn(vec![previous.clone()], vec![]).expected(denied),
                ALICE.txn(vec![], vec![previous]).expected(denied),
                ALICE.txn(vec![leased(grant.id)], vec![]).expected(denied),
                ALICE.txn(vec![txn_op(vec![leased(grant.id)], vec![])], vec![]).expected(denied),
            ],
        ),
        case(
            "CVE-2026-33343, nested txns",
            vec![
                nested(range_op("secret", "")),
                nested(put_op("secret", "x")),
                nested(delete_op("secret", "")),
                nested(txn_op(vec![range_op("secret", "")], vec![])),
            ],
        ),
        case(
            "CVE-2026-33413, calls without a user",
            vec![
                NOBODY
                    .call("/etcdserverpb.Cluster/MemberList", &pb::MemberListRequest::default())
                    .expected(empty),
                NOBODY.call(STATUS, &pb::StatusRequest {}).expected(empty),
                NOBODY
                    .call(ALARM, &pb::AlarmRequest { action: 1, member_id: 0, alarm: 1 })
                    .expected(empty),
                NOBODY.call(COMPACT, &pb::CompactionRequest::default()).expected(empty),
                NOBODY.call(GRANT, &pb::LeaseGrantRequest { id: 9, ttl: 5000 }).expected(empty),
                NOBODY.call(REVOKE, &pb::LeaseRevokeRequest { id: grant.id }).expected(empty),
                NOBODY.keep_alive(grant.id).expected(empty),
                NOBODY.time_to_live(grant.id, false).expected(empty),
                NOBODY.leases().expected(empty),
            ],
        ),
        case(
            "CVE-2023-32082, the keys of a lease",
            vec![
                ALICE.time_to_live(grant.id, true).expected(denied),
                ALICE.time_to_live(grant.id, false),
                ALICE.leases().expected(denied),
            ],
        ),
        case(
            "a permission for an empty range",
            vec![
                ROOT.grant("a", READ, "b", "b").expected("invalid auth management"),
                ROOT.grant("a", READ, "b", "a").expected("invalid auth management"),
                CAROL.range("b", "").expected(denied),
            ],
        ),
    ];
    parts.into_iter().flatten().collect()
}

fn tokens() -> Vec<Call> {
    let invalid = "invalid auth token";
    let with = |header: &'static str, token: &'static str| {
        let name = format!("{header}: {token:?}");
        Call::unary(&name, RANGE, &range("a", "")).header(header, token)
    };
    let sent_in = |header: &'static str, prefix: &'static str| {
        let name = format!("{header}: {prefix:?} and a token");
        Call::unary(&name, RANGE, &range("a", "")).token(header, prefix, "alice")
    };
    let mut calls = vec![
        sent_in("authorization", "Bearer ").expected("grpc-status: 0"),
        sent_in("authorization", "").expected("grpc-status: 0"),
        sent_in("authorization", "bearer ").expected(invalid),
        sent_in("authorization", "Bearer  ").expected(invalid),
        sent_in("authorization", "Basic ").expected(invalid),
        sent_in("authorization", "Bearer Bearer ").expected(invalid),
        sent_in("token", "Bearer ").expected("grpc-status: 0"),
        sent_in("token", "").header("authorization", "x"),
        sent_in("authorization", "Bearer ").header("token", "x").expected(invalid),
        sent_in("token", "").header("token", "x"),
    ];
    for token in [
        "",
        "x",
        ".",
        "x.1",
        "x.y",
        "x.-1",
        "x.1.1",
        "abcdefghijklmnop.1",
        "abcdefghijklmnop.01",
        "abcdefghijklmnop.99999999999999999999",
        "Bearer ",
    ] {
        calls.extend([with("token", token), with("authorization", token)]);
    }
    // With an invalid token, also those calls fail that need none.
    let wrong = |call: Call| call.header("token", "x");
    calls.extend([
        wrong(NOBODY.status()),
        wrong(NOBODY.put("a", "x")).expected(invalid),
        wrong(NOBODY.user_list()).expected(invalid),
        wrong(NOBODY.txn(vec![range_op("a", "")], vec![])),
        wrong(NOBODY.keep_alive(UNKNOWN)),
        wrong(NOBODY.leases()),
        wrong(NOBODY.call(STATUS, &pb::StatusRequest {})),
        wrong(NOBODY.call(ALARM, &pb::AlarmRequest::default())),
        wrong(NOBODY.call(HASH_KV, &pb::HashKvRequest::default())),
        wrong(NOBODY.call(COMPACT, &pb::CompactionRequest::default())),
        wrong(login("bob", "bob")),
    ]);
    calls
}

/// There is no downgrade, which only Quorate reports.
fn cancel_downgrade(user: User) -> Call {
    let request = pb::DowngradeRequest { action: 2, version: String::new() };
    let call = user.call("/etcdserverpb.Maintenance/Downgrade", &request);
    if user.0 == ROOT.0 {
        return call.differs("no inflight downgrade job");
    }
    call
}

/// Changes that take effect for tokens that already exist.
fn changes() -> Vec<Call> {
    let invalid = "invalid auth token";
    let denied = "permission denied";
    vec![
        ROOT.grant("a", WRITE, "secret", ""),
        CAROL.put("secret", "x").expected("grpc-status: 0"),
        CAROL.range("secret", "").expected(denied),
        ROOT.grant("a", READ, "secret", ""),
        CAROL.put("secret", "x").expected(denied),
        CAROL.range("secret", "").expected("grpc-status: 0"),
        ROOT.revoke("a", "secret", ""),
        CAROL.range("secret", "").expected(denied),
        ROOT.grant_role("bob", "a"),
        BOB.range("a", "").expected("grpc-status: 0"),
        ROOT.revoke_role("bob", "a"),
        BOB.range("a", "").expected(denied),
        ROOT.role_delete("a"),
        CAROL.range("a", "").expected(denied),
        CAROL.user_get("carol"),
        // A second user with the role `root`, until it is revoked.
        ROOT.grant_role("bob", "root"),
        BOB.range("\0", "\0").expected("secret"),
        BOB.revoke_role("root", "root").expected("invalid auth management"),
        BOB.user_list().expected("grpc-status: 0"),
        BOB.revoke_role("bob", "root"),
        BOB.user_list().expected(denied),
        // A new password, also the same one, ends the tokens of this user only.
        ROOT.change_password("carol", "carol"),
        CAROL.user_get("carol").expected(invalid),
        CAROL.watch(on("a", "")).expected(invalid),
        ALICE.range("a", "").expected("grpc-status: 0"),
        login("carol", "carol"),
        CAROL.user_get("carol").expected("grpc-status: 0"),
        ROOT.user_delete("carol"),
        CAROL.user_get("carol").expected(invalid),
        CAROL.range("a", "").expected(invalid),
        login("carol", "carol").expected("authentication failed"),
        ROOT.user_add("carol", "carol"),
        CAROL.range("a", "").expected(invalid),
        ROOT.change_password("root", "new"),
        ROOT.user_list().expected(invalid),
        login("root", "root").expected("authentication failed"),
        login("root", "new"),
        ROOT.user_list(),
        ROOT.status(),
    ]
}

fn disable() -> Vec<Call> {
    vec![
        ROOT.disable(),
        NOBODY.status(),
        NOBODY.range("secret", "").expected("grpc-status: 0"),
        BOB.range("secret", "").expected("grpc-status: 0"),
        NOBODY.disable(),
        login("root", "new").expected("authentication is not enabled"),
        NOBODY.enable(),
        NOBODY.status(),
        // The tokens of the time before are invalid.
        ROOT.user_list().expected("invalid auth token"),
        login("root", "new"),
        ROOT.disable(),
        // Without auth, the user `root` has no protection.
        NOBODY.revoke_role("root", "root"),
        NOBODY.role_delete("root"),
        NOBODY.user_delete("root"),
        NOBODY.enable().expected("root user does not exist"),
        NOBODY.user_list(),
        NOBODY.role_list(),
        NOBODY.status(),
    ]
}

/// The calls for JSON Web Tokens: a token contains the auth revision of its login, and is rejected
/// after the next change of users or roles.
pub(super) fn with_json_web_tokens() -> Vec<Call> {
    let old = "revision of auth store is old";
    let mut calls = vec![
        NOBODY.user_add("root", "root"),
        NOBODY.grant_role("root", "root"),
        NOBODY.role_add("a"),
        NOBODY.grant("a", READ_WRITE, "a", ""),
        NOBODY.user_add("alice", "alice"),
        NOBODY.grant_role("alice", "a"),
        NOBODY.put("a", "1"),
        NOBODY.enable(),
        // The tokens in the file contain this auth revision, 7.
        NOBODY.status().expected("\\x07"),
    ];
    for line in include_str!("../../../testdata/jwt.txt").lines() {
        let (name, token) = line.split_once('\t').expect("a line has a name, a tab and a token");
        let with = |call: Call| call.header("token", token);
        calls.extend(case(
            name,
            vec![
                with(NOBODY.range("a", "")),
                with(NOBODY.put("a", "2")),
                with(NOBODY.watch(on("a", ""))),
                with(NOBODY.user_get("alice")),
                with(NOBODY.user_list()),
                with(NOBODY.call(STATUS, &pb::StatusRequest::default())).masked(|_| Bytes::new()),
            ],
        ));
    }
    calls.extend([
        login("root", "root"),
        login("alice", "alice"),
        ALICE.call(GRANT, &pb::LeaseGrantRequest { id: 1, ttl: 5000 }),
        ALICE.put_with_lease("a", 1),
        ROOT.put("a", "3"),
        ROOT.put_with_lease("a", 1),
        ROOT.user_add("bob", "bob"),
        ALICE.range("a", "").expected(old),
        ALICE.put("a", "4").expected(old),
        ALICE.put_with_lease("a", 1).expected(old),
        ALICE.call(DELETE, &delete("a", "")).expected(old),
        ALICE.txn(vec![range_op("a", "")], vec![]).expected(old),
        ALICE.txn(vec![put_op("a", "4")], vec![]).expected(old),
        ALICE.txn(vec![], vec![]),
        ALICE.watch(on("a", "")).expected(old),
        ALICE.call(STREAM, &range("a", "")).expected(old),
        ALICE.keep_alive(1),
        ALICE.time_to_live(1, true),
        ALICE.leases(),
        ALICE.call(REVOKE, &pb::LeaseRevokeRequest { id: 1 }),
        ALICE.user_get("alice"),
        ROOT.range("a", "").expected(old),
        ROOT.put("a", "4").expected(old),
        ROOT.watch(on("a", "")).expected(old),
        // Calls for which only the role `root` matters.
        ROOT.leases(),
        ROOT.user_list(),
        ROOT.user_delete("bob"),
        ROOT.call(HASH_KV, &pb::HashKvRequest::default()),
        // Tokens do not end with a new password or with the user.
        ROOT.change_password("alice", "new"),
        ALICE.user_get("alice"),
        ROOT.user_delete("alice"),
        ALICE.user_get("alice"),
        ALICE.range("a", ""),
        ALICE.leases(),
    ]);
    calls
}
