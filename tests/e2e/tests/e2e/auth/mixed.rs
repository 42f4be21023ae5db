//! Auth in clusters of etcd and Quorate, and on disks that the other program has written.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::kv_client::KvClient;
use backend::{Backend, Bucket};
use testkit::writers::{Client, Pauses, Writers};
use testkit::{Cluster, Kind, Spec, eventually, report_skipped_test};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use super::{BCRYPT_COST, MISSING};
use crate::api::calls::{compare, put, put_op, txn};
use crate::cluster::assert_same_hash;
use crate::load::runtime;

const ROOT: &str = "--user=root:root";
/// The users that write. Each may write below its own name, and has its name as password.
const WRITERS: [&str; 3] = ["u0", "u1", "u2"];
/// The buckets that must be equal on all members, whatever program they run.
const REPLICATED: [Bucket; 5] =
    [Bucket::Key, Bucket::Lease, Bucket::Auth, Bucket::AuthUsers, Bucket::AuthRoles];

#[test]
fn auth_is_replicated_from_and_to_one_etcd_member_of_three() {
    replicate("auth_one_etcd_member", [Kind::Quorate, Kind::Etcd, Kind::Quorate]);
}

#[test]
fn auth_is_replicated_from_and_to_one_quorate_member_of_three() {
    replicate("auth_one_quorate_member", [Kind::Etcd, Kind::Quorate, Kind::Etcd]);
}

/// Changes users, roles and permissions through all members during permitted and denied writes. The
/// second member, the only one of its program, misses a part of the changes and receives them in a
/// snapshot.
fn replicate(name: &str, kinds: [Kind; 3]) {
    let spec = Spec { kinds: kinds.to_vec(), flags: Vec::new() }
        .flag(BCRYPT_COST)
        .flag("--snapshot-count=100")
        .flag("--snapshot-catchup-entries=50")
        .flag("--max-wals=1");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test(name, MISSING);
    };
    enable(&cluster);
    let writers = start_writers(&cluster.endpoints());
    change(&cluster, &[0, 1, 2], 0..6);
    cluster.members[1].kill();
    for remaining in [0, 2] {
        wait_for_quorum(&cluster, remaining);
    }
    change(&cluster, &[0, 2], 6..9);
    writers.wait_for_more(500, Duration::from_secs(60));
    cluster.members[1].start();
    let behind = &cluster.members[1];
    eventually("the snapshot", Duration::from_secs(20), || {
        if behind.log_text().contains("applied snapshot") {
            Ok(())
        } else {
            Err("it is not in the log of the member".to_owned())
        }
    });
    wait_for_quorum(&cluster, 1);
    change(&cluster, &[1, 0, 2], 9..12);
    finish_writers(writers);

    assert_leases(&cluster);
    assert_permissions(&cluster);
    assert_same_hash(&cluster, &[ROOT]);
    assert_same_buckets(&mut cluster);
    cluster.start_all();
    for index in 0..3 {
        wait_for_quorum(&cluster, index);
    }
    assert_permissions(&cluster);
}

/// Creates `root` and the writers, each through another member, and enables auth.
fn enable(cluster: &Cluster) {
    let run = |index: usize, arguments: &[&str]| {
        cluster.members[index % cluster.members.len()].etcdctl().ok(arguments);
    };
    run(0, &["user", "add", "root:root"]);
    run(1, &["user", "grant-role", "root", "root"]);
    for (index, user) in WRITERS.into_iter().enumerate() {
        let prefix = format!("{user}/");
        run(index, &["user", "add", &format!("{user}:{user}")]);
        run(index + 1, &["role", "add", user]);
        let grant = ["role", "grant-permission", "--prefix", user, "readwrite"];
        run(index + 2, &[&grant[..], &[prefix.as_str()]].concat());
        run(index, &["user", "grant-role", user, user]);
    }
    run(2, &["auth", "enable"]);
}

/// Sends changes of users and roles through the members in turn. Each step repeats the same changes
/// with other names.
fn change(cluster: &Cluster, members: &[usize], steps: std::ops::Range<usize>) {
    for step in steps {
        let member = &cluster.members[members[step % members.len()]];
        let run = |arguments: &[&str]| {
            member.etcdctl().ok(&[&[ROOT], arguments].concat());
        };
        let writer = WRITERS[step % WRITERS.len()];
        let user = format!("user-{step}");
        let role = format!("role-{step}");
        run(&["user", "add", &format!("{user}:{user}")]);
        run(&["role", "add", &role]);
        run(&["role", "grant-permission", &role, "readwrite", "shared"]);
        run(&["user", "grant-role", writer, &role]);
        run(&["user", "grant-role", &user, &role]);
        match step % 3 {
            0 => run(&["role", "delete", &role]),
            1 => run(&["user", "revoke-role", writer, &role]),
            _ => run(&["role", "revoke-permission", &role, "shared"]),
        }
        // The new password is the old one, but ends the tokens of the writer on all members.
        let changed = runtime().block_on(async {
            let root = Session::login(&member.endpoint(), "root").await?;
            let request = pb::AuthUserChangePasswordRequest {
                name: writer.to_owned(),
                password: writer.to_owned(),
                ..Default::default()
            };
            let mut auth = AuthClient::new(root.channel.clone());
            auth.user_change_password(root.request(request)).await
        });
        changed.expect("root changes the password of a user");
        if step % 2 == 0 {
            run(&["user", "delete", &user]);
        }
    }
}

/// A proposal through this member succeeds: it knows the leader, and has applied what came before.
fn wait_for_quorum(cluster: &Cluster, index: usize) {
    let etcdctl = cluster.members[index].etcdctl();
    eventually("a proposal", Duration::from_secs(30), || {
        let output = etcdctl.run(&[ROOT, "user", "list"]);
        if output.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    });
}

/// Through each member, users can write their own keys only, and see nothing else.
fn assert_permissions(cluster: &Cluster) {
    for member in &cluster.members {
        let etcdctl = member.etcdctl();
        for user in WRITERS {
            let credentials = format!("--user={user}:{user}");
            let own = format!("{user}/own");
            etcdctl.ok(&[&credentials, "put", &own, "x"]);
            let read = etcdctl.ok(&[&credentials, "get", "--consistency=s", &own]);
            assert!(read.contains(&own), "{}: {read}", member.name);
            for forbidden in [["put", "secret", "x"], ["get", "--consistency=s", "secret"]] {
                let output = etcdctl.run(&[&[credentials.as_str()], &forbidden[..]].concat());
                let error = String::from_utf8_lossy(&output.stderr);
                assert!(
                    error.contains("permission denied"),
                    "{} ({:?}), {user}, {forbidden:?}: {error}",
                    member.name,
                    member.kind
                );
            }
        }
    }
}

/// A lease of a user can be renewed through each member, and its keys are deleted after its expiry
/// although no user asks for that.
fn assert_leases(cluster: &Cluster) {
    let user = WRITERS[0];
    let credentials = format!("--user={user}:{user}");
    let key = format!("{user}/leased");
    let granted = cluster.members[0].etcdctl().json(&[&credentials, "lease", "grant", "3"]);
    let lease = format!("{:x}", granted["ID"].as_u64().expect("the lease has an ID"));
    let option = format!("--lease={lease}");
    cluster.members[1].etcdctl().ok(&[&credentials, "put", &option, &key, "x"]);
    for member in &cluster.members {
        let etcdctl = member.etcdctl();
        etcdctl.ok(&[&credentials, "lease", "keep-alive", "--once", &lease]);
        let denied = etcdctl.run(&["--user=u1:u1", "lease", "revoke", &lease]);
        let error = String::from_utf8_lossy(&denied.stderr);
        assert!(error.contains("permission denied"), "{error}");
    }
    for member in &cluster.members {
        let etcdctl = member.etcdctl();
        eventually("the expiry of the lease", Duration::from_secs(30), || {
            let read = etcdctl.ok(&[&credentials, "get", "--consistency=s", &key]);
            if read.is_empty() { Ok(()) } else { Err(read) }
        });
    }
}

/// Stops all members after they have applied the same entries, and compares their databases.
fn assert_same_buckets(cluster: &mut Cluster) {
    let status = |cluster: &Cluster, field: &str| -> Vec<u64> {
        let json = cluster.etcdctl().json(&[ROOT, "endpoint", "status"]);
        let members = json.as_array().into_iter().flatten();
        members.filter_map(|member| member["Status"][field].as_u64()).collect()
    };
    // The login of each request adds an entry, so the members never have equal positions for long.
    let last = status(cluster, "raftIndex").into_iter().max();
    let last = last.expect("the members return their status");
    eventually("all entries are applied", Duration::from_secs(20), || {
        let applied = status(cluster, "raftAppliedIndex");
        if applied.iter().all(|&index| index >= last) {
            Ok(())
        } else {
            Err(format!("{applied:?} of {last}"))
        }
    });
    for member in &mut cluster.members {
        member.terminate();
    }
    let contents: Vec<_> = cluster
        .members
        .iter()
        .map(|member| read_buckets(&member.database(), &cluster.dir().join("copy.db")))
        .collect();
    assert!(contents[0].len() > 100, "too few entries to compare");
    for (member, content) in cluster.members.iter().zip(&contents) {
        for (entry, value) in &contents[0] {
            assert_eq!(
                content.get(entry).map(|value| value.escape_ascii().to_string()),
                Some(value.escape_ascii().to_string()),
                "{} ({:?}) and m0 differ in {entry:?}",
                member.name,
                member.kind
            );
        }
        assert_eq!(content.len(), contents[0].len(), "{}", member.name);
    }
}

/// The replicated buckets of a stopped member, by bucket and key.
fn read_buckets(database: &Path, copy: &Path) -> BTreeMap<(Bucket, String), Vec<u8>> {
    // A copy, because opening a database may change it.
    std::fs::copy(database, copy).expect("the database can be copied");
    let disk = Arc::new(platform::RealDisk);
    let (backend, _writer, _committer) =
        Backend::open(disk, copy, backend::Options::default()).expect("the database is valid");
    let mut entries = BTreeMap::new();
    for bucket in REPLICATED {
        let view = backend.view();
        let scanned = view.scan(bucket, &[], None, &mut |key, value| {
            entries.insert((bucket, key.escape_ascii().to_string()), value.to_vec());
            std::ops::ControlFlow::Continue(())
        });
        scanned.expect("the bucket is readable");
    }
    entries
}

#[test]
fn quorate_opens_a_database_of_etcd_with_auth_and_back() {
    swap("auth_etcd_then_quorate", Kind::Etcd, Kind::Quorate);
}

#[test]
fn etcd_opens_a_database_of_quorate_with_auth_and_back() {
    swap("auth_quorate_then_etcd", Kind::Quorate, Kind::Etcd);
}

/// After a kill, the other program continues with the database and the raft log; after a stop, with
/// a database that contains everything.
fn swap(name: &str, first: Kind, second: Kind) {
    let spec = Spec::of(first, 1).flag(BCRYPT_COST);
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test(name, MISSING);
    };
    enable(&cluster);
    change(&cluster, &[0], 0..3);
    let state = |cluster: &Cluster| {
        let etcdctl = cluster.members[0].etcdctl();
        let mut state = etcdctl.ok(&[ROOT, "auth", "status"]);
        for kind in ["user", "role"] {
            for name in etcdctl.ok(&[ROOT, kind, "list"]).lines() {
                state += &etcdctl.ok(&[ROOT, kind, "get", name]);
            }
        }
        state
    };
    let mut steps = 3..;
    for (kind, kill) in [(second, true), (first, true), (second, false), (first, false)] {
        let before = state(&cluster);
        assert!(before.contains("Authentication Status: true"), "{before}");
        if kill {
            cluster.members[0].kill();
        } else {
            cluster.members[0].terminate();
        }
        cluster.members[0].kind = kind;
        cluster.members[0].start();
        assert_eq!(state(&cluster), before, "after a start of {kind:?}");
        assert_permissions(&cluster);
        let step = steps.next().expect("the range has no end");
        change(&cluster, &[0], step..step + 1);
    }
}

/// A connection to one member with the token of a user.
struct Session {
    channel: Channel,
    token: String,
}

impl Session {
    /// Logs in a user whose password is its name.
    async fn login(endpoint: &str, user: &str) -> Result<Session, Status> {
        let channel = Endpoint::from_shared(format!("http://{endpoint}"))
            .expect("the endpoint is valid")
            .connect_timeout(Duration::from_secs(2))
            .timeout(Duration::from_secs(10))
            .connect_lazy();
        let request = pb::AuthenticateRequest { name: user.to_owned(), password: user.to_owned() };
        let mut auth = AuthClient::new(channel.clone());
        let token = auth.authenticate(request).await?.into_inner().token;
        Ok(Session { channel, token })
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let token = self.token.parse().expect("a token is printable ASCII");
        request.metadata_mut().insert("token", token);
        request
    }
}

/// Starts a writer for each user on each member.
fn start_writers(endpoints: &[String]) -> Writers<Writer> {
    let clients = endpoints.iter().flat_map(|endpoint| {
        WRITERS.map(|user| Writer {
            endpoint: endpoint.clone(),
            user,
            session: None,
            outcomes: Outcomes::default(),
        })
    });
    Writers::start(runtime().handle(), Pauses::default(), clients)
}

fn finish_writers(writers: Writers<Writer>) {
    for Writer { outcomes, .. } in writers.finish().clients {
        assert!(
            outcomes.written > 0 && outcomes.denied > 0,
            "a writer had no permitted or no denied writes: {outcomes:?}"
        );
    }
}

/// Writes through one member, with and without permission.
struct Writer {
    endpoint: String,
    user: &'static str,
    session: Option<Session>,
    outcomes: Outcomes,
}

/// The requests of one writer.
#[derive(Debug, Default)]
struct Outcomes {
    written: u64,
    denied: u64,
}

impl Client for Writer {
    type Write = ();

    async fn write(&mut self, number: u64) -> Option<()> {
        let user = self.user;
        if self.session.is_none() {
            self.session = Session::login(&self.endpoint, user).await.ok();
        }
        let Some(session) = &self.session else {
            tokio::time::sleep(Duration::from_millis(20)).await;
            return None;
        };
        let (result, may_succeed) = step(session, user, number + 1).await;
        match &result {
            Ok(()) => {
                assert!(may_succeed, "{user} wrote a key without permission");
                self.outcomes.written += 1;
            }
            Err(status) if status.code() == Code::PermissionDenied => self.outcomes.denied += 1,
            Err(status) => {
                // The token ends with each new password; and one member is killed.
                let expected = [
                    Code::Unauthenticated,
                    Code::Unavailable,
                    Code::DeadlineExceeded,
                    Code::Cancelled,
                    Code::Unknown,
                ];
                let message = status.message();
                assert!(
                    expected.contains(&status.code()) || message.contains("auth store is old"),
                    "{user}: {status:?}"
                );
                self.session = None;
            }
        }
        result.ok()
    }
}

/// Sends one request. Returns its result, and whether the user can have the permission for it.
async fn step(session: &Session, user: &str, number: u64) -> (Result<(), Status>, bool) {
    let own = format!("{user}/{}", number % 50);
    let value = number.to_string();
    let mut kv = KvClient::new(session.channel.clone());
    let absent = compare(
        &own,
        pb::compare::CompareResult::Equal,
        pb::compare::CompareTarget::Create,
        Some(pb::compare::TargetUnion::CreateRevision(0)),
    );
    let writes = |second: &str| vec![put_op(&own, &value), put_op(second, &value)];
    match number % 7 {
        0 => {
            let request = session.request(put("secret", &value));
            (kv.put(request).await.map(drop), false)
        }
        1 => {
            let request = session.request(txn(vec![], writes("secret"), vec![]));
            (kv.txn(request).await.map(drop), false)
        }
        // The forbidden write is in one branch only.
        2 => {
            let request = txn(vec![absent], writes("secret"), vec![put_op(&own, &value)]);
            (kv.txn(session.request(request)).await.map(drop), false)
        }
        // Permitted while the writer has one of the changing roles.
        3 => {
            let request = session.request(txn(vec![], writes("shared"), vec![]));
            (kv.txn(request).await.map(drop), true)
        }
        4 => {
            let request = session.request(pb::DeleteRangeRequest {
                key: own.into_bytes().into(),
                prev_kv: true,
                ..Default::default()
            });
            (kv.delete_range(request).await.map(drop), true)
        }
        _ => {
            let request = session.request(put(&own, &value));
            (kv.put(request).await.map(drop), true)
        }
    }
}
