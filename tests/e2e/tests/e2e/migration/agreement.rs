//! Members of etcd and of Quorate store the same data, and `quorate migrate verify` finds those that
//! do not.

pub(super) mod differences;
pub(super) mod traffic;

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use pb::alarm_request::AlarmAction;
use serde_json::Value;
use testkit::{
    Cluster, Etcdctl, Kind, Member, Spec, eventually, quorate, report_skipped_test,
    required_metric, tool,
};

use super::world::PATIENCE;
use crate::api::calls::put;
use crate::load::runtime;
use crate::model::{Caller, Client, ROLES, Request};

/// In place of the name of a tool.
pub(super) const QUORATE: &str = "quorate";

/// A cluster of several programs, with a client for each member.
struct Mixed {
    cluster: Cluster,
    clients: Vec<Client>,
    flags: Vec<String>,
    has_auth: bool,
}

impl Mixed {
    /// With auth, the members issue JSON Web Tokens. Returns `None` and reports the test as skipped
    /// if a program is missing.
    fn start(programs: &[&str], has_auth: bool, flags: &[&str]) -> Option<Mixed> {
        let mixed = Mixed::prepare(programs, has_auth, flags);
        let Some(mut mixed) = mixed else {
            let reason = format!("run `cargo xtask tools` with the etcd of {programs:?}");
            report_skipped_test("migration::agreement", &reason);
            return None;
        };
        mixed.cluster.start_all();
        mixed.clients[0].add_users(&ROLES);
        if has_auth {
            mixed.clients[0].enable_auth();
            mixed.share_tokens();
        }
        // The other members have applied the users after this.
        mixed.roles();
        Some(mixed)
    }

    fn prepare(programs: &[&str], has_auth: bool, flags: &[&str]) -> Option<Mixed> {
        let kind = |program: &&str| if *program == QUORATE { Kind::Quorate } else { Kind::Etcd };
        let spec = Spec { kinds: programs.iter().map(kind).collect(), flags: Vec::new() };
        let mut cluster = Cluster::prepare(&spec)?;
        let key = cluster.dir().join("jwt.key");
        std::fs::write(&key, "key").expect("the test's own directory");
        let common = ["--unsafe-no-fsync", "--bcrypt-cost=4", "--strict-reconfig-check=false"];
        let mut flags: Vec<String> =
            common.iter().chain(flags).map(|flag| (*flag).into()).collect();
        flags.push(format!("--auth-token=jwt,sign-method=HS256,priv-key={},ttl=2h", key.display()));
        for (member, program) in cluster.members.iter_mut().zip(programs) {
            member.flags.extend(flags.clone());
            if *program != QUORATE {
                member.program = Some(tool(program)?);
            }
        }
        let clients =
            cluster.endpoints().iter().map(|endpoint| Client::connect(endpoint)).collect();
        Some(Mixed { cluster, clients, flags, has_auth })
    }

    /// Gives all clients the tokens of the first one.
    fn share_tokens(&mut self) {
        let tokens = self.clients[0].tokens.clone();
        for client in &mut self.clients {
            client.tokens.clone_from(&tokens);
        }
    }

    /// Sends a request that must succeed to the first member.
    fn call(&self, caller: Caller, request: Request) {
        let answer = self.clients[0].call(caller, &request);
        answer.unwrap_or_else(|error| panic!("{request:?}: {error}"));
    }

    /// The roles according to each member. The request passes through the log.
    fn roles(&self) -> Vec<String> {
        let of = |client: &Client| {
            eventually("the roles", PATIENCE, || {
                let roles = ROLES.map(|role| client.call(Caller::Root, &Request::RoleGet(role)));
                let roles: Result<Vec<_>, String> = roles.into_iter().collect();
                Ok(format!("{:?}", roles?))
            })
        };
        self.clients.iter().map(of).collect()
    }

    /// Through the first member.
    fn alarm(&self, action: AlarmAction, alarm: pb::AlarmType) {
        let request = pb::AlarmRequest { action: action.into(), member_id: 1, alarm: alarm.into() };
        let client = &self.clients[0];
        let mut maintenance = MaintenanceClient::new(client.channel.clone());
        eventually("the change of the alarm", PATIENCE, || {
            let response = runtime().block_on(maintenance.alarm(client.by(Caller::Root, request)));
            response.map_err(|status| status.to_string())
        });
    }

    fn etcdctl(&self) -> Etcdctl {
        let etcdctl = self.cluster.members[0].etcdctl();
        let etcdctl = etcdctl.flag("--command-timeout", "60s").flag("--dial-timeout", "60s");
        if self.has_auth { etcdctl.flag("--user", "root:root") } else { etcdctl }
    }

    /// Adds and starts a learner, and returns its ID.
    fn add_learner(&mut self, program: &str) -> String {
        let etcdctl = self.etcdctl();
        let kind = if program == QUORATE { Kind::Quorate } else { Kind::Etcd };
        let learner = self.cluster.add_member(kind, &self.flags);
        learner.program = (program != QUORATE).then(|| tool(program).expect("it runs already"));
        let url = format!("--peer-urls={}", learner.peer_url);
        let added = etcdctl.json(&["member", "add", &learner.name, "--learner", &url]);
        learner.start();
        format!("{:x}", added["member"]["ID"].as_u64().expect("an ID"))
    }

    /// Runs a command of `quorate migrate` through the first member; returns its exit code and output.
    fn migrate(&self, arguments: &[&str]) -> (i32, String) {
        let output = Command::new(quorate())
            .arg("migrate")
            .args(arguments)
            .args(["--timeout=30000", "--endpoints", &self.cluster.members[0].client_url])
            .args(self.has_auth.then_some("--user=root:root"))
            .env_clear()
            .output()
            .expect("quorate starts");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.code().expect("no signal"), text)
    }

    /// Returns the report of `verify`, once all members answer, and checks its verdict.
    fn verify(&self, expected: &str, context: &str) -> Value {
        let (code, report) = eventually("the answers of all members", PATIENCE, || {
            let (code, text) = self.migrate(&["verify", "--json"]);
            let report: Value = serde_json::from_str(&text).expect(&text);
            let first = report["findings"][0]["code"].as_str();
            let is_early = matches!(first, Some("member_unanswered" | "no_member_list"));
            if is_early { Err(text) } else { Ok((code, report)) }
        });
        assert_eq!(report["verdict"], expected, "{context}: {report:#}");
        assert_eq!(code, if expected == "equal" { 0 } else { 3 });
        report
    }
}

#[test]
fn learners_of_a_quiet_compacted_cluster_are_equal_and_a_dead_member_is_unknown() {
    let program = "etcd-last-release";
    let Some(mut mixed) = Mixed::start(&[program], true, &["--max-learners=2"]) else {
        return;
    };
    for value in ["1", "2", "3"] {
        mixed.call(Caller::Root, Request::Put(put("a", value)));
    }
    mixed.call(Caller::Root, Request::Compact(4));
    mixed.add_learner(program);
    mixed.add_learner(QUORATE);
    // After a restart it has no stored hash of the compaction, unlike the others.
    mixed.verify("equal", "before the restart");
    let reads_ahead = "etcd_mvcc_hash_duration_seconds_count";
    assert!(required_metric(&mixed.cluster.members[0].endpoint(), reads_ahead) >= 1.0);
    mixed.cluster.members[2].terminate();

    let (code, text) = mixed.migrate(&["verify"]);
    assert_eq!(code, 1, "{text}");
    assert!(text.contains("member_unanswered: m2 cannot be asked"), "{text}");
    assert!(text.ends_with("verdict: unknown; not all members could be compared\n"), "{text}");

    mixed.cluster.members[2].start();
    let report = mixed.verify("equal", "after the restart");
    assert_eq!(report["revision"], 4);
    let members = report["members"].as_array().expect("members");
    assert!(members.iter().all(|member| member["compact_revision"] == 4), "{report:#}");
}

/// A proxy that delays the requests for hashes, as a database that does not fit into memory does.
fn slow_hashes(member: String, delay: Duration) -> String {
    /// `/etcdserverpb.Maintenance/Hash` in the Huffman code of HPACK, without its last bits.
    const PATH: &[u8] =
        b"\x60\xa9\x24\x88\x2d\x9d\xcb\x65\x71\xaf\xa0\x66\xa9\x25\xa8\x75\x10\xac\x63\x1a\x27";
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let Ok(mut server) = TcpStream::connect(&member) else { return };
            let mut responses = server.try_clone().expect("a descriptor");
            let mut back = client.try_clone().expect("a descriptor");
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut responses, &mut back);
                back.shutdown(Shutdown::Both)
            });
            std::thread::spawn(move || {
                let mut buffer = [0; 1 << 16];
                while let Ok(length @ 1..) = client.read(&mut buffer) {
                    if buffer[..length].windows(PATH.len()).any(|bytes| bytes == PATH) {
                        std::thread::sleep(delay);
                    }
                    let _ = server.write_all(&buffer[..length]);
                }
                server.shutdown(Shutdown::Both)
            });
        }
    });
    url
}

#[test]
fn a_leader_of_etcd_is_not_hashed_if_a_lease_could_expire() {
    let Some(mut mixed) = Mixed::prepare(&["etcd"], false, &[]) else {
        return report_skipped_test("migration::agreement", "etcd is missing; run `make tools`");
    };
    let member = &mut mixed.cluster.members[0];
    let endpoint = member.endpoint();
    let proxy = slow_hashes(endpoint.clone(), Duration::from_millis(700));
    member.set_flag("advertise-client-urls", &proxy);
    mixed.cluster.start_all();
    mixed.etcdctl().ok(&["lease", "grant", "600"]);
    mixed.verify("equal", "with a long lease");

    let hashes = || required_metric(&endpoint, "etcd_mvcc_hash_rev_duration_seconds_count");
    let before = hashes();
    let granted = mixed.etcdctl().json(&["lease", "grant", "2"]);
    let lease = format!("{:x}", granted["ID"].as_i64().expect("an ID"));
    let mut renewals = Member::local(Kind::Quorate, "renewals", "http", mixed.cluster.dir());
    renewals.program = tool("etcdctl");
    renewals.flags =
        ["--endpoints", &endpoint, "lease", "keep-alive", &lease].map(str::to_owned).into();
    renewals.spawn();
    let (code, text) = mixed.migrate(&["verify"]);
    assert!(code == 1 && text.contains("leases_at_risk") && text.contains("move-leader"), "{text}");
    assert!(hashes() <= before, "{text}");
    let (code, text) = mixed.migrate(&["verify", "--allow-lease-expiry"]);
    assert!(code == 0 && hashes() > before, "{text}");
}

#[test]
fn etcd_3_5_stores_what_quorate_stores_after_generated_traffic() {
    traffic::run(&["etcd-3.5.35"], true, 0..1, 300);
}

#[test]
fn a_learner_that_drops_a_past_change_of_a_role_differs() {
    let Some(mut mixed) = Mixed::start(&["etcd-3.5.35"], true, &[]) else {
        return;
    };
    // During an alarm, this release checks no permission.
    mixed.alarm(AlarmAction::Activate, pb::AlarmType::Nospace);
    let permission = api::authpb::Permission { key: "a".into(), ..Default::default() };
    mixed.call(Caller::User, Request::Grant(ROLES[0], permission));
    mixed.alarm(AlarmAction::Deactivate, pb::AlarmType::Nospace);
    mixed.add_learner(QUORATE);
    let report = mixed.verify("differ", "after the replay");
    assert_eq!(report["findings"][0]["code"], "auth_differs");
}

#[test]
fn the_password_does_not_go_to_an_advertised_url_of_another_cluster() {
    let Some(other) = Mixed::start(&[QUORATE], true, &[]) else {
        return;
    };
    let Some(mut mixed) = Mixed::start(&[QUORATE], true, &[]) else {
        return;
    };
    let foreign = &other.cluster.members[0];
    let member = &mut mixed.cluster.members[0];
    member.terminate();
    member.set_flag("advertise-client-urls", &foreign.client_url);
    // The other cluster rejects such a token, which must not cause a login there.
    member.set_flag("auth-token", "simple");
    member.start();
    // A login is an entry of the log.
    let entries = || required_metric(&foreign.endpoint(), "etcd_server_proposals_committed_total");
    let before = entries();
    mixed.verify("equal", "with a foreign URL");
    assert!(entries() <= before, "the other cluster has received a login");
}
