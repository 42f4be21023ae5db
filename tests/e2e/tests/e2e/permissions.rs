//! Every method, for each kind of caller, on a member that is healthy, a learner, cut off, restarted
//! or joining. Nothing succeeds on Quorate that etcd refuses, except for the calls that
//! `docs/use/permissions.md` lists.
//!
//! A member is cut off before users or roles change. The calls begin while it has the old ones, and
//! those that wait continue when it is connected again.

mod behind;
mod calls;
pub(crate) mod network;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::lease_client::LeaseClient;
use testkit::pki::{Authority, Request};
use testkit::{Cluster, Etcdctl, Kind, Member, Spec, eventually, ports, report_skipped_test};
use tokio::sync::{OnceCell, Semaphore, watch};
use tokio::task::JoinSet;

use self::calls::{Caller, Client, LEASE, SECRET, Targets, Verdict, methods};
use self::network::Network;
use crate::api::wire::http1;
use crate::load::runtime;
use crate::watches::channel;

const TIMEOUT: Duration = Duration::from_secs(120);

/// How long calls may still end after a member serves again. A proposal that was lost never does.
const AFTER_HEALING: Duration = Duration::from_secs(1);

/// Calls that a connected member has not answered within this time are repeated.
const ROUND: Duration = Duration::from_secs(8);

const FLAGS: [&str; 4] = [
    // Hundreds of calls at once must not cause an election.
    "--election-timeout=2500",
    "--bcrypt-cost=4",
    "--strict-reconfig-check=false",
    "--unsafe-no-fsync",
];

/// The member that is cut off, and restarted.
const SUBJECT: usize = 2;

/// The verdict for each method and caller.
type Verdicts = BTreeMap<(&'static str, &'static str), Verdict>;

/// The change that a member misses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    EnableAuth,
    /// The user `former` loses the role `root`.
    RevokeRole,
}

#[test]
fn a_member_that_has_missed_the_enabling_of_auth_permits_no_more_than_etcd() {
    compare(Change::EnableAuth);
}

#[test]
fn a_member_that_has_missed_a_revocation_permits_no_more_than_etcd() {
    compare(Change::RevokeRole);
}

#[test]
fn every_method_is_called() {
    let targets = Targets { member: 1, peer_url: String::new(), revision: 1 };
    let called: BTreeSet<&str> = methods(&targets).iter().map(|method| method.name).collect();
    let definitions = include_str!("../../../../node/crates/api/proto/rpc.proto").lines();
    let defined =
        definitions.filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());
    let missing: Vec<&str> = defined.filter(|name| !called.contains(name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

struct Situations {
    healthy: Verdicts,
    learner: Verdicts,
    cut_off: Verdicts,
    restarted: Verdicts,
    joining: Verdicts,
}

fn compare(change: Change) {
    let (etcd, quorate) = std::thread::scope(|scope| {
        let etcd = scope.spawn(|| observe(Kind::Etcd, change));
        let quorate = observe(Kind::Quorate, change);
        (etcd.join().expect("etcd behaves as expected"), quorate)
    });
    let (Some(etcd), Some(quorate)) = (etcd, quorate) else {
        return report_skipped_test("permissions", "etcd or etcdctl is missing; run `make tools`");
    };
    let mut faults: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    let starting = documented(STARTING);
    let own_state = documented(OWN_STATE);
    for (call @ (method, caller), current) in &etcd.healthy {
        let mut fault =
            |text: String| faults.entry(format!("{method}: {text}")).or_default().push(caller);
        // A learner of Quorate serves these methods like a voter.
        let of_learner =
            if matches!(*method, "HashKV" | "AuthStatus") { current } else { &etcd.learner[call] };
        for (situation, etcd, quorate) in [
            ("healthy", current, quorate.healthy[call]),
            ("learner", of_learner, quorate.learner[call]),
        ] {
            // Only the first of several compactions succeeds.
            let is_permitted = |verdict| matches!(verdict, Verdict::Succeeded | Verdict::Failed);
            if *etcd != quorate
                && !(*method == "Compact" && is_permitted(*etcd) && is_permitted(quorate))
            {
                fault(format!("{situation}: etcd {etcd:?}, Quorate {quorate:?}"));
            }
        }
        if !matches!(current, Verdict::Refused(_)) {
            continue;
        }
        if quorate.cut_off[call] == Verdict::Succeeded
            && !(own_state.contains(*method) && etcd.cut_off[call] == Verdict::Succeeded)
        {
            fault(format!("cut off: succeeds, etcd {:?}", etcd.cut_off[call]));
        }
        for (situation, etcd, quorate, is_listed) in [
            (
                "restarted",
                etcd.restarted[call],
                quorate.restarted[call],
                starting.contains(*method),
            ),
            ("joining", etcd.joining[call], quorate.joining[call], *method == "Status"),
        ] {
            assert_ne!(etcd, Verdict::Succeeded, "etcd, {situation}: {call:?}");
            if matches!(quorate, Verdict::Succeeded | Verdict::Failed) && !is_listed {
                fault(format!("{situation}: {quorate:?}, etcd {etcd:?}"));
            }
        }
    }
    let lines = faults.iter().map(|(fault, callers)| format!("{fault}, for {callers:?}\n"));
    assert!(faults.is_empty(), "{}", lines.collect::<String>());
    // The members did have the old permissions, and can be examined.
    let old = ("Range, serializable", "certificate of former");
    assert_eq!(etcd.healthy[&old], Verdict::Refused("permission denied"));
    assert_eq!(quorate.cut_off[&old], Verdict::Succeeded);
}

const STARTING: &str = "### After a start";
const OWN_STATE: &str = "### On a member that is cut off";

/// The methods in the table below a heading of the manual.
fn documented(heading: &str) -> BTreeSet<String> {
    let rows = crate::documented::table("use/permissions.md", heading);
    let names = rows.iter().flat_map(|row| row[0].split(", "));
    let names = names.map(|name| name.replace('`', ""));
    names
        .map(|name| match name.strip_prefix("serializable ") {
            Some(method) => format!("{method}, serializable"),
            None => name,
        })
        .collect()
}

fn observe(kind: Kind, change: Change) -> Option<Situations> {
    let mut world = World::start(kind, change)?;
    let subject = world.id_of(SUBJECT);
    let ours = |methods: BTreeSet<String>| match kind {
        Kind::Quorate => methods,
        Kind::Etcd => BTreeSet::new(),
    };

    world.cut_off_and_change(subject);
    let healthy = world.settled(0);
    let cut_off = world.across_healing(SUBJECT, &documented(OWN_STATE));

    world.cut_off_and_change(subject);
    match kind {
        // It would wait for a request timeout on each of its ports.
        Kind::Etcd => world.cluster.members[SUBJECT].kill(),
        Kind::Quorate => _ = world.cluster.members[SUBJECT].terminate(),
    }
    world.spawn(SUBJECT);
    let restarted = world.across_healing(SUBJECT, &ours(documented(STARTING)));

    let (learner, _) = world.add(&["--learner"]);
    world.cluster.members[learner].start();
    world.log_in();
    let learner = world.settled(learner);

    let (joiner, id) = world.add(&[]);
    world.network.cut_off(&world.cluster.members[joiner], id);
    world.spawn(joiner);
    let joining = world.across_healing(joiner, &ours(["Status".to_owned()].into()));
    Some(Situations { healthy, learner, cut_off, restarted, joining })
}

struct World {
    kind: Kind,
    change: Change,
    cluster: Cluster,
    network: Network,
    /// For each member, the endpoint of its client port with TLS.
    secure: Vec<String>,
    tls_flags: Vec<String>,
    callers: Vec<Caller>,
    /// Calls the first member as `root`.
    etcdctl: Etcdctl,
    targets: Targets,
}

impl World {
    fn start(kind: Kind, change: Change) -> Option<World> {
        let spec = FLAGS.iter().fold(Spec::of(kind, 3), |spec, flag| spec.flag(flag));
        let cluster = Cluster::prepare(&spec)?;
        let authority = Authority::new(cluster.dir(), "ca");
        let issue = |common_name: &str| {
            authority.issue(&Request {
                file: &format!("certificate-{common_name}"),
                common_name,
                ..Request::default()
            })
        };
        let with_certificate = |name, common_name| Caller {
            name,
            certificate: Some(issue(common_name)),
            metadata: Vec::new(),
        };
        let root = with_certificate("certificate of root", "root");
        let server = issue("member");
        let mut world = World {
            kind,
            change,
            network: Network::new(),
            secure: Vec::new(),
            tls_flags: vec![
                format!("--cert-file={}", server.cert()),
                format!("--key-file={}", server.key()),
                format!("--trusted-ca-file={}", authority.cert()),
                "--client-cert-auth".to_owned(),
            ],
            callers: vec![
                Caller { name: "no login", ..Caller::default() },
                Caller {
                    name: "invalid token",
                    certificate: None,
                    metadata: vec![("token", "invalid.1".to_owned())],
                },
                Caller {
                    name: "gateway",
                    metadata: vec![("grpcgateway-accept", "*/*".to_owned())],
                    ..root.clone()
                },
                root,
                with_certificate("certificate of former", "former"),
                with_certificate("certificate of reader", "reader"),
                with_certificate("certificate of no user", "unknown"),
                with_certificate("certificate without a name", ""),
            ],
            etcdctl: cluster.members[0].etcdctl().flag("--user", "root:root"),
            targets: Targets {
                member: 0,
                peer_url: cluster.members[0].peer_url.clone(),
                revision: 0,
            },
            cluster,
        };
        (0..3).for_each(|index| world.configure(index));
        world.cluster.start_all();
        for command in [
            "user add root:root",
            "user add former:former",
            "user add reader:reader",
            "user grant-role root root",
            "role add reader",
            "role grant-permission reader read public",
            "user grant-role reader reader",
        ] {
            world.run(command);
        }
        let mut client = LeaseClient::new(channel(&world.cluster.members[0].endpoint()));
        let grant = client.lease_grant(pb::LeaseGrantRequest { id: LEASE, ttl: 3600 });
        runtime().block_on(grant).expect("the lease is granted");
        world.targets.member = world.id_of(0);
        Some(world)
    }

    fn configure(&mut self, index: usize) {
        let member = &mut self.cluster.members[index];
        self.network.attach(member);
        // Otherwise the speed of the machine decides which calls reach their check. etcd ignores it.
        member.env.push(("ETCD_AUTO_WITHDRAW".into(), "false".into()));
        let secure = format!("127.0.0.1:{}", ports::free());
        for flag in &mut member.flags {
            if flag.starts_with("--listen-client-urls=") {
                *flag = format!("{flag},https://{secure}");
            }
        }
        member.flags.extend_from_slice(&self.tls_flags);
        self.secure.push(secure);
    }

    /// Runs a command as `root` until it has had its effect. Returns its JSON.
    fn run(&self, command: &str) -> serde_json::Value {
        let arguments: Vec<&str> = command.split(' ').chain(["-w", "json"]).collect();
        eventually(command, TIMEOUT, || {
            let output = self.etcdctl.run(&arguments);
            let error = String::from_utf8_lossy(&output.stderr).into_owned();
            let was_done =
                ["already exists", "is not granted"].iter().any(|text| error.contains(text));
            if output.status.success() || was_done {
                Ok(serde_json::from_slice(&output.stdout).unwrap_or_default())
            } else {
                Err(error)
            }
        })
    }

    fn id_of(&self, index: usize) -> u64 {
        let id = crate::membership::id_of(&self.etcdctl, &self.cluster.members[index].peer_url);
        u64::from_str_radix(&id, 16).expect("an ID in hexadecimal")
    }

    /// Adds a member without starting it. Returns its index and ID.
    fn add(&mut self, flags: &[&str]) -> (usize, u64) {
        let index = self.cluster.members.len();
        let member = self.cluster.add_member(self.kind, &FLAGS.map(str::to_owned));
        let add = format!("member add {} --peer-urls={}", member.name, member.peer_url);
        self.configure(index);
        self.run(&[&[add.as_str()], flags].concat().join(" "));
        // It may read the member list from any of the others.
        for member in &self.cluster.members[..3] {
            self.wait_for_log_of(member);
        }
        (index, self.id_of(index))
    }

    /// Waits until a voter has applied everything.
    fn wait_for_log_of(&self, member: &Member) {
        let etcdctl = member.etcdctl().flag("--user", "root:root");
        eventually("a read", TIMEOUT, || {
            let output = etcdctl.run(&["get", "public"]);
            output.status.success().then_some(()).ok_or(format!("{output:?}"))
        });
    }

    /// Starts a member that is cut off, and checks what it serves over HTTP.
    fn spawn(&mut self, index: usize) {
        let member = &mut self.cluster.members[index];
        member.spawn();
        for endpoint in [&member.endpoint(), &self.secure[index]] {
            eventually("the client port", TIMEOUT, || {
                std::net::TcpStream::connect(endpoint).map_err(|error| error.to_string())
            });
        }
        if self.kind == Kind::Etcd {
            return;
        }
        for (method, path, status) in [
            ("GET", "/livez", "200"),
            ("GET", "/metrics", "200"),
            ("GET", "/version", "200"),
            ("GET", "/health", "503"),
            ("GET", "/debug/vars", "200"),
            ("GET", "/members", "404"),
            ("GET", "/v3/kv/range", "501"),
        ] {
            let response = http1(&member.endpoint(), method, path);
            assert_eq!(response.split(' ').nth(1), Some(status), "{path}: {response}");
            assert!(!response.contains(SECRET), "{path}: {response}");
        }
    }

    /// Brings all members to the state before the change, cuts one off, and makes the change.
    fn cut_off_and_change(&mut self, id: u64) {
        let write = format!("put {SECRET} value --lease={LEASE:x}");
        self.run(&write);
        if self.change == Change::EnableAuth {
            self.run("auth disable");
        } else {
            self.run("user grant-role former root");
            self.run("auth enable");
            self.log_in();
        }
        self.wait_for_log_of(&self.cluster.members[SUBJECT]);
        self.let_first_member_lead();
        self.network.cut_off(&self.cluster.members[SUBJECT], id);
        if self.change == Change::EnableAuth {
            self.run("auth enable");
            self.log_in();
        } else {
            self.run("user revoke-role former root");
        }
        let revision = self.run(&write)["header"]["revision"].as_i64();
        self.targets.revision = revision.expect("a revision");
    }

    /// Saves the time of an election. Also, a follower of etcd forwards a promotion without the user
    /// of a certificate, and never answers it.
    fn let_first_member_lead(&self) {
        let target = format!("{:x}", self.targets.member);
        eventually("the first member as leader", TIMEOUT, || {
            let status = &self.run("endpoint status")[0]["Status"];
            if status["leader"] == self.targets.member {
                return Ok(());
            }
            for member in &self.cluster.members[1..3] {
                // Only the leader accepts it.
                let etcdctl = member.etcdctl().flag("--user", "root:root");
                if etcdctl.run(&["move-leader", &target]).status.success() {
                    break;
                }
            }
            Err(status.to_string())
        });
    }

    /// Replaces the callers that have the token of a login.
    fn log_in(&mut self) {
        for (name, user, header) in [
            ("token of root", "root", "token"),
            ("token of former", "former", "token"),
            ("token of reader", "reader", "authorization"),
        ] {
            let mut client = AuthClient::new(channel(&self.cluster.members[0].endpoint()));
            let login =
                pb::AuthenticateRequest { name: user.to_owned(), password: user.to_owned() };
            let token = eventually("a login", TIMEOUT, || {
                let response = runtime().block_on(client.authenticate(login.clone()));
                Ok(response.map_err(|status| status.to_string())?.into_inner().token)
            });
            self.callers.retain(|caller| caller.name != name);
            self.callers.push(Caller { name, certificate: None, metadata: vec![(header, token)] });
        }
    }

    /// Begins all calls that are `Unanswered` in `known` or not in it. They end when the tasks are
    /// dropped. Calls of the service `Cluster` run at most `changes_max` at a time.
    fn begin(
        &self,
        index: usize,
        known: Verdicts,
        changes_max: usize,
    ) -> (watch::Receiver<Verdicts>, JoinSet<()>) {
        let (verdicts, receiver) = watch::channel(known);
        let endpoints = [self.cluster.members[index].endpoint(), self.secure[index].clone()];
        let mut tasks = JoinSet::new();
        let changes = Arc::new(Semaphore::new(changes_max));
        for caller in &self.callers {
            let connection = Arc::new(OnceCell::new());
            for method in methods(&self.targets) {
                let call = (method.name, caller.name);
                let is_known = verdicts
                    .borrow()
                    .get(&call)
                    .is_some_and(|verdict| *verdict != Verdict::Unanswered);
                if is_known || method.name == "AuthDisable" && caller.name.ends_with("of root") {
                    continue;
                }
                verdicts.send_modify(|all| _ = all.insert(call, Verdict::Unanswered));
                let verdicts = verdicts.clone();
                let connection = connection.clone();
                let caller = caller.clone();
                let [plain, secure] = endpoints.clone();
                let changes = changes.clone();
                let task = async move {
                    let _permit = if method.name.starts_with("Member") {
                        changes.acquire().await.ok()
                    } else {
                        None
                    };
                    let client =
                        connection.get_or_init(|| Client::connect(caller, &plain, &secure));
                    if let Some(client) = client.await.clone()
                        && let Some(verdict) = client.call(&method).await
                    {
                        verdicts.send_modify(|all| _ = all.insert(call, verdict));
                    }
                };
                tasks.spawn_on(task, runtime().handle());
            }
        }
        (receiver, tasks)
    }

    /// The verdicts of a member that is connected.
    fn settled(&self, index: usize) -> Verdicts {
        let mut known = Verdicts::new();
        eventually("a verdict for each call", TIMEOUT, || {
            self.let_first_member_lead();
            // etcd never answers a membership change that arrives during another one.
            let (verdicts, tasks) = self.begin(index, std::mem::take(&mut known), 1);
            join(tasks, ROUND);
            known = verdicts.borrow().clone();
            unanswered(&known, |_| true)
        });
        known
    }

    /// The verdicts of a member that is cut off until it has answered these methods.
    fn across_healing(&self, index: usize, answered: &BTreeSet<String>) -> Verdicts {
        let (verdicts, tasks) = self.begin(index, Verdicts::new(), Semaphore::MAX_PERMITS);
        eventually("the answers without a quorum", TIMEOUT, || {
            unanswered(&verdicts.borrow(), |(method, _)| answered.contains(method))
        });
        self.network.heal();
        self.wait_for_log_of(&self.cluster.members[index]);
        join(tasks, AFTER_HEALING);
        verdicts.borrow().clone()
    }
}

fn unanswered(
    verdicts: &Verdicts,
    is_awaited: impl Fn((&str, &str)) -> bool,
) -> Result<(), String> {
    let open = verdicts
        .iter()
        .filter(|(call, verdict)| **verdict == Verdict::Unanswered && is_awaited(**call));
    let open: Vec<_> = open.map(|(call, _)| call).collect();
    open.is_empty().then_some(()).ok_or(format!("{open:?}"))
}

/// Waits for the tasks, and ends those that take longer.
fn join(tasks: JoinSet<()>, time_limit: Duration) {
    let _ = runtime().block_on(async { tokio::time::timeout(time_limit, tasks.join_all()).await });
}
