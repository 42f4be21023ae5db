//! The same calls to etcd and to Quorate must have the same responses, and leave the same keys.

use std::fmt::Debug;

use api::etcdserverpb as pb;
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::v3electionpb::election_client::ElectionClient;
use api::v3electionpb::{
    CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ResignRequest,
};
use api::v3lockpb::LockResponse;
use fuzz::{below, pick};
use platform::SeededRng;
use testkit::{Cluster, Kind, Member, Spec, eventually, metric, report_skipped_test};
use tonic::Streaming;

use super::{Client, LONG, MISSING, Outcome, Pending, TIMEOUT, bytes, call, text, unknown};
use crate::api::start_both;
use crate::load::runtime;

const BCRYPT_COST: &str = "--bcrypt-cost=4";

/// The prefix of `a` includes the keys of `a/` and `a/b`, but not those of `ab`.
const NAMES: [&str; 6] = ["", "a", "a/", "a/b", "ab", "ä\0"];

const LEASES: [i64; 5] = [1, 0xab, -5, i64::MAX, i64::MIN];

const STEPS: usize = 150;

/// The calls to one member, and their results.
struct Session<'a> {
    member: &'a Member,
    client: Client,
    transcript: Vec<String>,
    waiters: Vec<Waiter>,
    /// The results of all campaigns, including those that have ended.
    leaders: Vec<LeaderKey>,
}

struct Waiter {
    prefix: String,
    key: String,
    lease: i64,
    call: Contention,
}

enum Contention {
    Lock(Pending<LockResponse>),
    Campaign(Pending<CampaignResponse>),
}

#[test]
fn generated_calls_of_locks_and_elections_have_the_results_of_etcd() {
    let first = std::env::var("QUORATE_SEED_FIRST").map_or(1, |seed| seed.parse().expect("a seed"));
    compare("locks_generated", |session| {
        session.client.grant_all(LEASES);
        let mut rng = SeededRng::new(first);
        for _ in 0..STEPS {
            session.step(&mut rng);
            session.settle();
        }
    });
}

#[test]
fn odd_calls_of_locks_and_elections_have_the_results_of_etcd() {
    compare("locks_odd", |session| {
        session.invalid_calls();
        session.observers();
        session.without_space();
        // Last, because etcd's locks share one watch stream, which has the rights of its first user.
        session.permissions();
    });
}

/// etcd checks the token again when the turn has come, and deletes the key without a user.
#[test]
fn a_wait_outlasts_its_token_but_not_its_permission() {
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1).flag(BCRYPT_COST)) else {
        return report_skipped_test("locks_token", MISSING);
    };
    let member = &cluster.members[0];
    let client = Client::of(member);
    client.grant_all(1..=4);
    enable_auth(member);
    let root = login(&client, "root");
    let user = login(&client, "user");
    let denied = user.campaign("own", 4, "v").error();
    assert_eq!(denied, unknown("etcdserver: permission denied"));
    assert_eq!(root.keys("own/"), []);
    root.lock("all", 1).ok();
    let abandoned = root.queued("all", || user.lock("all", 2));
    let waiter = root.queued("all", || user.lock("all", 3));
    let denied = root.queued("all", || user.lock("all", 4));
    let etcdctl = member.etcdctl().flag("--user", "root:root");
    let request = pb::AuthUserChangePasswordRequest {
        name: "user".to_owned(),
        password: "new".to_owned(),
        ..Default::default()
    };
    call!(root, AuthClient::user_change_password, request).ok();
    let invalid = unknown("etcdserver: invalid auth token");
    assert_eq!(user.unlock("all/9").error(), invalid);
    drop(abandoned);
    root.wait_for_keys("all/", 3);
    root.unlock("all/1").ok();
    assert_eq!(waiter.ok().key, "all/3");
    etcdctl.ok(&["user", "revoke-role", "user", "user"]);
    login(&client, "root").unlock("all/3").ok();
    assert_eq!(denied.error(), unknown("etcdserver: permission denied"));
}

fn compare(test: &str, script: impl Fn(&mut Session<'_>) + Sync) {
    let Some((etcd, quorate)) = start_both(&[BCRYPT_COST]) else {
        return report_skipped_test(test, MISSING);
    };
    let run = |cluster: &Cluster| {
        let member = &cluster.members[0];
        let mut session = Session {
            member,
            client: Client::of(member),
            transcript: Vec::new(),
            waiters: Vec::new(),
            leaders: Vec::new(),
        };
        let status = call!(session.client, MaintenanceClient::status, pb::StatusRequest {});
        let header = status.ok().header.expect("a header");
        script(&mut session);
        let lines = session.transcript.iter().map(|line| {
            line.replace(&header.cluster_id.to_string(), "CLUSTER")
                .replace(&header.member_id.to_string(), "MEMBER")
        });
        lines.collect::<Vec<_>>()
    };
    let expected = run(&etcd);
    let seen = run(&quorate);
    for (number, (etcd, quorate)) in expected.iter().zip(&seen).enumerate() {
        let before = expected[number.saturating_sub(6)..number].join("\n");
        assert_eq!(quorate, etcd, "left is Quorate, after:\n{before}");
    }
    assert_eq!(seen.len(), expected.len());
}

impl Session<'_> {
    fn note(&mut self, what: &str, result: impl Debug) {
        self.transcript.push(format!("{what}: {result:?}"));
    }

    /// One random call. None deletes the key of a waiter, for which etcd answers late or wrongly.
    fn step(&mut self, rng: &mut SeededRng) {
        let name = *pick(rng, &NAMES);
        let lease = *pick(rng, &LEASES);
        let value = *pick(rng, &["", "x", "y"]);
        let leader = (!self.leaders.is_empty()).then(|| pick(rng, &self.leaders).clone());
        let is_waiting = |key: &str| self.waiters.iter().any(|waiter| waiter.key == key);
        match below(rng, 13) {
            0..=2 if !is_waiting(&key_of(name, lease)) => self.contend(name, lease, None),
            3..=5 if !is_waiting(&key_of(name, lease)) => self.contend(name, lease, Some(value)),
            6 | 7 => {
                let keys = self.client.keys("").into_iter().map(|kv| text(&kv.key));
                let mut keys: Vec<String> = keys.filter(|key| !is_waiting(key)).collect();
                keys.push("none".to_owned());
                let key = pick(rng, &keys);
                self.note(&format!("unlock {key}"), self.client.unlock(key).wait());
            }
            8 => self.proclaim(&self.client.clone(), leader, value),
            9 => self.resign(&self.client.clone(), leader),
            10 if self.waiters.iter().all(|waiter| waiter.lease != lease) => {
                self.note("revoke", self.client.revoke(lease).wait());
                self.contend(name, lease, None);
                self.client.grant(lease, LONG).ok();
            }
            11 if !self.waiters.is_empty() => self.abandon(below(rng, self.waiters.len())),
            _ => self.leader(&self.client.clone(), name),
        }
    }

    fn contend(&mut self, name: &str, lease: i64, value: Option<&str>) {
        let key = key_of(name, lease);
        self.note("contend", (&key, value));
        let call = match value {
            None => Contention::Lock(self.client.lock(name, lease)),
            Some(value) => Contention::Campaign(self.client.campaign(name, lease, value)),
        };
        let has_key = eventually("the key or the response", TIMEOUT, || {
            let has_ended = match &call {
                Contention::Lock(call) => call.has_ended(),
                Contention::Campaign(call) => call.has_ended(),
            };
            let has_key = self.client.keys("").iter().any(|kv| kv.key == key);
            (has_key || has_ended).then_some(has_key).ok_or(key.clone())
        });
        if !has_key {
            return self.finish(call);
        }
        self.waiters.push(Waiter { prefix: format!("{name}/"), key, lease, call });
    }

    /// Waits for the calls whose key is the oldest of their lock.
    fn settle(&mut self) {
        for waiter in std::mem::take(&mut self.waiters) {
            if self.client.keys(&waiter.prefix)[0].key == waiter.key {
                self.finish(waiter.call)
            } else {
                self.waiters.push(waiter)
            }
        }
        self.note("keys", self.client.keys(""));
    }

    fn finish(&mut self, call: Contention) {
        match call {
            Contention::Lock(call) => self.note("lock", call.wait()),
            Contention::Campaign(call) => {
                let result = call.wait();
                self.note("campaign", &result);
                self.leaders.extend(result.ok().and_then(|won| won.leader));
            }
        }
    }

    fn abandon(&mut self, index: usize) {
        // etcd leaves the key of a call that has not begun to watch.
        if self.member.kind == Kind::Etcd {
            self.wait_for_watchers(self.waiters.len());
        }
        let keys = self.client.keys("").len();
        self.waiters.remove(index);
        self.client.wait_for_keys("", keys - 1);
    }

    fn wait_for_watchers(&self, count: usize) {
        eventually("the watchers of the member", TIMEOUT, || {
            match metric(&self.member.endpoint(), "etcd_debugging_mvcc_watcher_total") as usize {
                found if found == count => Ok(()),
                found => Err(format!("{found}, expected {count}")),
            }
        });
    }

    fn proclaim(&mut self, client: &Client, leader: Option<LeaderKey>, value: &str) {
        let value = bytes(value);
        let request = ProclaimRequest { leader, value };
        self.note("proclaim", call!(client, ElectionClient::proclaim, request).wait());
    }

    fn resign(&mut self, client: &Client, leader: Option<LeaderKey>) {
        let request = ResignRequest { leader };
        self.note("resign", call!(client, ElectionClient::resign, request).wait());
    }

    fn leader(&mut self, client: &Client, name: &str) {
        let request = LeaderRequest { name: bytes(name) };
        self.note("leader", call!(client, ElectionClient::leader, request).wait());
    }

    fn invalid_calls(&mut self) {
        let client = self.client.clone();
        client.grant_all(1..=9);
        self.note("empty key", client.unlock("").wait());
        self.note("unknown lease", client.campaign("e", 99, "").wait());
        let large = "v".repeat(1600 << 10);
        self.note("large value", client.campaign("e", 1, &large).wait());
        let won = client.campaign("e", 1, "v").ok().leader.expect("a key");
        // `defects.rs` has a missing key with revision 0, which only etcd creates.
        let changes: [fn(&mut LeaderKey); 5] = [
            |leader| *leader = LeaderKey::default(),
            |leader| leader.rev += 1,
            |leader| leader.rev = 0,
            |leader| {
                leader.key = bytes("absent");
                leader.rev = -1;
            },
            |leader| leader.lease = 99,
        ];
        self.proclaim(&client, None, "w");
        self.resign(&client, None);
        for change in changes {
            let mut leader = won.clone();
            change(&mut leader);
            self.proclaim(&client, Some(leader.clone()), "w");
            self.resign(&client, Some(leader));
            self.note("keys", client.keys(""));
        }

        // Without a lease, the member grants one, whose ID differs.
        let locked = client.lock("zero", 0).ok();
        let won = client.campaign("zero2", 0, "v").ok().leader.expect("a key");
        assert_eq!(won.key, key_of("zero2", won.lease));
        let leader = Some(LeaderKey { lease: 0, ..won });
        self.proclaim(&client, leader, "w");
        let keys = client.keys("zero");
        assert_eq!(locked.key, key_of("zero", keys[0].lease));
        assert_ne!(keys[1].lease, won.lease);
        for kv in keys {
            let id = kv.lease;
            let keys = false;
            let request = pb::LeaseTimeToLiveRequest { id, keys };
            let lease = call!(client, LeaseClient::lease_time_to_live, request).ok();
            self.note("TTL", lease.granted_ttl);
            client.revoke(id).ok();
        }
    }

    /// One observer begins before the first leader, another one after it.
    fn observers(&mut self) {
        let client = self.client.clone();
        let early = observe(&client, "o");
        self.wait_for_watchers(1);
        let first = client.campaign("o", 1, "first").ok().leader;
        let mut early = early.ok();
        self.note("observed", next(&mut early));
        let mut late = observe(&client, "o").ok();
        self.note("observed", next(&mut late));
        let second = client.queued("o", || client.campaign("o", 2, "second"));
        self.proclaim(&client, first.clone(), "again");
        self.note("observed", [next(&mut early), next(&mut late)]);
        self.resign(&client, first);
        self.note("observed", [next(&mut early), next(&mut late)]);
        drop(late);
        self.resign(&client, second.ok().leader);
        client.campaign("o", 3, "third").ok();
        self.note("observed", next(&mut early));
    }

    fn permissions(&mut self) {
        let anonymous = self.client.clone();
        enable_auth(self.member);
        self.client = login(&anonymous, "root");
        let user = login(&anonymous, "user");
        let forged = Client { token: Some("forged.1".to_owned()), ..anonymous.clone() };
        for client in [anonymous, forged, user.clone()] {
            for name in ["all", "read", "write", "none"] {
                self.note(name, client.lock(name, 4).wait());
                self.note(name, client.campaign(name, 4, "v").wait());
                let leader =
                    LeaderKey { name: bytes(name), key: bytes(&key_of(name, 4)), rev: 1, lease: 4 };
                self.leader(&client, name);
                let observed = observe(&client, name).wait();
                self.note("observed", observed.map(|mut stream| next(&mut stream)));
                self.proclaim(&client, Some(leader.clone()), "w");
                self.resign(&client, Some(leader));
                self.note(name, client.unlock(&key_of(name, 4)).wait());
            }
            self.note("no lease", client.lock("none", 0).wait());
        }
        self.note("only the own key", user.lock("own", 4).wait());
        self.note("a lease with other keys", user.lock("all", 3).wait());
        self.note("keys", self.client.keys(""));
    }

    fn without_space(&mut self) {
        let client = self.client.clone();
        let won = client.campaign("full", 5, "v").ok().leader;
        let waiter = client.queued("full", || client.lock("full", 6));
        let set_alarm = |action: pb::alarm_request::AlarmAction| {
            let alarm = pb::AlarmRequest {
                action: action.into(),
                member_id: 1,
                alarm: pb::AlarmType::Nospace.into(),
            };
            call!(client, MaintenanceClient::alarm, alarm).ok();
        };
        set_alarm(pb::alarm_request::AlarmAction::Activate);
        self.note("lock", client.lock("full", 7).wait());
        self.note("campaign", client.campaign("full", 5, "v").wait());
        self.proclaim(&client, won.clone(), "w");
        self.leader(&client, "full");
        self.resign(&client, won);
        self.note("waiter", waiter.wait());
        self.note("unlock", client.unlock("full/6").wait());
        set_alarm(pb::alarm_request::AlarmAction::Deactivate);
    }
}

fn key_of(name: &str, lease: i64) -> String {
    match lease {
        ..0 => format!("{name}/-{:x}", lease.unsigned_abs()),
        _ => format!("{name}/{lease:x}"),
    }
}

/// Ends with the first response.
pub(super) fn observe(client: &Client, name: &str) -> Pending<Streaming<LeaderResponse>> {
    let request = LeaderRequest { name: bytes(name) };
    call!(client, ElectionClient::observe, request)
}

/// The next response of an observer; `None` at the end of its stream.
pub(super) fn next(stream: &mut Streaming<LeaderResponse>) -> Outcome<Option<LeaderResponse>> {
    let next = runtime().block_on(async { tokio::time::timeout(TIMEOUT, stream.message()).await });
    let next = next.expect("a response arrives in time");
    next.map_err(|status| (status.code(), status.message().to_owned()))
}

/// Creates the users `root` and `user`, whose passwords are their names. The election `read` gets a
/// leader, so that its observers have a response.
fn enable_auth(member: &Member) {
    let etcdctl = member.etcdctl();
    for command in [
        "put read/0 leader",
        "user add root:root",
        "user grant-role root root",
        "user add user:user",
        "role add user",
        "user grant-role user user",
        "role grant-permission user readwrite all/ --prefix",
        "role grant-permission user read read/ --prefix",
        "role grant-permission user write write/ --prefix",
        "role grant-permission user readwrite own/4",
        "auth enable",
    ] {
        etcdctl.ok(&command.split(' ').collect::<Vec<_>>());
    }
}

fn login(client: &Client, name: &str) -> Client {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: name.to_owned() };
    Client {
        token: Some(call!(client, AuthClient::authenticate, request).ok().token),
        ..client.clone()
    }
}
