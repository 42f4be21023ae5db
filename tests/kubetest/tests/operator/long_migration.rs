//! Migrations of three members of real etcd: in, back and in again with 1 GB, with faults in every
//! step, and with bad input. `QUORATE_MIGRATION_MB` sets the size.

mod clients;
mod guards;
mod subchart;
mod token_key;
mod walk;

use std::io::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::pki::Request;
use testkit::{Signal, eventually};

use crate::api_proxy::Cut;
use crate::cluster::{Cluster, STEP, condition, names, spec};
use crate::control::{Control, program};
use crate::crds::with;
use crate::kubeload::Writer;
use crate::migration::clients::{Clients, Load};
use crate::migration::source::{Access, Source, is_taken};
use crate::migration::{LIGHT_LOAD, PATIENCE, service, start_requested_members};
use crate::operator::{Operator, Options};
use crate::world::{World, world};

/// A lease would expire during a move if its renewals were lost.
const LOAD: Load = Load { write_pause: Duration::from_millis(30), leases: 100, ttl_s: 20 };

const OLD: [&str; 3] = ["etcd-0", "etcd-1", "etcd-2"];

/// A source of three members, and the namespace for its successor.
fn prepare(test: &str, program: &str, access: Access) -> Option<(Cluster, Source)> {
    let world: &World = world(test)?;
    let cluster = Cluster::planned(world, "moved");
    let source = Source::start(&cluster, program, 3, access);
    Some((cluster, source))
}

/// The spec that fits the source.
fn joining(cluster: &Cluster, source: &Source, until: &str) -> Value {
    let from = json!({"endpoints": [source.endpoint()], "statefulSetName": "etcd"});
    let mut spec = with(
        spec(3),
        &json!({
            "storage": {"size": "8Gi"},
            "membership": {"minHealthySeconds": 1, "replaceFailedAfter": "10m"},
            "migration": {"from": from, "until": until, "services": ["etcd"]},
        }),
    );
    if source.access != Access::Open {
        spec["auth"] = json!({"enabled": true, "rootPasswordSecretName": "etcd", "rootPasswordSecretKey": "etcd-root-password"});
    }
    match source.access {
        Access::Open => {}
        Access::Bitnami => {
            spec["auth"]["allowWithoutTLS"] = json!(true);
            spec["auth"]["jwt"] =
                json!({"secretName": "etcd-jwt-token", "secretKey": "jwt-token.pem", "ttl": "20s"});
        }
        Access::Tls | Access::TlsWithoutCertificates => {
            issue(cluster, source, Duration::from_secs(90 * 24 * 3600));
            spec["tls"] = json!({"enabled": true, "extraNames": ["etcd.default.svc"], "serverSecretName": "members",
                "clientSecretName": "clients", "operatorSecretName": "operator"});
        }
    }
    spec
}

/// Writes the Secrets of `spec.tls`, with certificates of the source's authority.
fn issue(cluster: &Cluster, source: &Source, valid_for: Duration) {
    let name = &cluster.name;
    let namespace = &cluster.ns.name;
    let tls = crate::tls::tls_of(cluster, &json!({}));
    let addresses = tls["extraNames"].as_array().unwrap().iter();
    let peers = format!("{name}-peers.{namespace}.svc");
    let names =
        [format!("{name}.{namespace}.svc"), format!("*.{peers}"), peers, "127.0.0.1".into()];
    let names = names.iter().map(String::as_str);
    let hosts: Vec<&str> =
        names.chain(addresses.map(|address| address.as_str().unwrap())).collect();
    for (file, common_name) in
        [("members", "members"), ("clients", "app"), ("operator", crd::OPERATOR_USER)]
    {
        let hosts = if file == "members" { &hosts[..] } else { &[] };
        let files = source.authority.issue(&Request {
            file,
            common_name,
            hosts,
            valid_for,
            ..Request::default()
        });
        let read = |path: &str| std::fs::read_to_string(path).unwrap();
        let data = json!({"ca.crt": read(source.authority.cert()), "tls.crt": read(files.cert()), "tls.key": read(files.key())});
        let metadata = json!({"name": file, "namespace": namespace});
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data});
        cluster.world().apply(&secret).unwrap();
    }
}

fn set(cluster: &Cluster, migration: &Value) {
    cluster.patch(&json!({"migration": migration}));
}

fn is_in(object: &Value, phase: &str) -> bool {
    let status = &object["status"];
    status["observedGeneration"] == object["metadata"]["generation"]
        && status["migration"]["phase"] == phase
}

fn until_phase(cluster: &Cluster, phase: &str) {
    cluster.until(phase, 4 * PATIENCE, |object| is_in(object, phase));
}

fn until_stalled(cluster: &Cluster, text: &str) {
    cluster.until(text, PATIENCE, |object| {
        condition(object, "Stalled") == "True"
            && object["status"]["waiting"].to_string().contains(text)
    });
}

fn until_waiting_for(cluster: &Cluster, text: &str) {
    cluster.until(text, PATIENCE, |object| {
        object["status"]["migration"]["waitingFor"].to_string().contains(text)
    });
}

fn until_service(cluster: &Cluster, taken: bool) {
    eventually("the selector of the Service", STEP, || {
        let service = service(cluster);
        (is_taken(&service) == taken).then_some(()).ok_or_else(|| service.to_string())
    });
}

/// Runs one move, and prints its duration and its longest write gap.
fn measure(what: &str, clients: &Clients, work: impl FnOnce()) {
    clients.take_gaps();
    let began = Instant::now();
    work();
    let took = began.elapsed();
    let gaps = clients.take_gaps();
    let figure =
        format!("{what}: {took:.0?}; longest write gap {:.0?} (target 200ms)\n", gaps.all_writers);
    // The harness captures only the macros for printing.
    std::io::stderr().write_all(figure.as_bytes()).unwrap();
    clients.check();
}

fn in_back_and_in_again(test: &str, program: &str, access: Access) {
    let Some((mut cluster, source)) = prepare(test, program, access) else {
        return;
    };
    let megabytes =
        std::env::var("QUORATE_MIGRATION_MB").map_or(1000, |text| text.parse().unwrap());
    source.dialer.fill(&source.endpoint(), megabytes * 20, 50_000);
    let clients = source.start_clients(LOAD);
    let operator = Operator::start(cluster.world(), &Options::of(&cluster.ns.name));
    let what = |step: &str| format!("{program}, {access:?}, {megabytes} MB, {step}");
    let move_in = |cluster: &Cluster| {
        cluster.apply(&joining(cluster, &source, "Replaced"));
        until_phase(cluster, "Replaced");
        cluster.until_ready(3, PATIENCE);
    };
    measure(&what("in"), &clients, || move_in(&cluster));

    source.pods().is_manual = true;
    let pods = source.pods();
    let members =
        pods.members.iter().map(|member| json!({"name": member.name, "peerURL": member.peer_url}));
    let to =
        json!({"from": null, "to": {"members": members.collect::<Value>()}, "until": "Joined"});
    drop(pods);
    measure(&what("back"), &clients, || {
        set(&cluster, &to);
        start_requested_members(&cluster, &source);
        set(&cluster, &json!({"until": "Replaced"}));
        until_phase(&cluster, "Replaced");
    });
    assert_eq!(source.member_names(), OLD);
    cluster.kubectl(&["delete", "qc", "q"]);
    cluster.kubectl(&["scale", "statefulset", "etcd", "--replicas=3"]);
    clients.check();

    source.pods().is_manual = false;
    cluster.name = "again".to_owned();
    measure(&what("in again"), &clients, || move_in(&cluster));
    assert_eq!(source.pods().returns, 0);
    operator.assert_permissions_suffice();
}

#[test]
fn etcd_3_5_of_bitnami_moves_in_back_and_in_again() {
    in_back_and_in_again(
        "etcd_3_5_of_bitnami_moves_in_back_and_in_again",
        "etcd-3.5.37",
        Access::Bitnami,
    );
}

#[test]
fn etcd_3_6_with_tls_moves_in_back_and_in_again() {
    in_back_and_in_again(
        "etcd_3_6_with_tls_moves_in_back_and_in_again",
        "etcd-last-release",
        Access::Tls,
    );
}

#[test]
fn etcd_3_7_moves_in_back_and_in_again() {
    in_back_and_in_again("etcd_3_7_moves_in_back_and_in_again", "etcd", Access::Open);
}

/// A second API server has its store behind the Service. kubeload fails if a write is lost.
#[test]
fn an_api_server_on_the_source_keeps_serving() {
    let test = "an_api_server_on_the_source_keeps_serving";
    let Some((cluster, source)) = prepare(test, "etcd-last-release", Access::Open) else {
        return;
    };
    let dir = cluster.world().dir().join(format!("api-{}", cluster.ns.name));
    let proxy = source.start_service();
    let servers = format!("--etcd-servers=http://{}", proxy.address());
    let mut api = Control::start_api_server(&dir, vec![servers]);
    api.kubectl(&["create", "namespace", "writes"]).unwrap();
    let mut load = std::process::Command::new(program("kubeload"));
    load.arg("writes").arg(&api.kubeconfig);
    load.args(["--namespace=writes", "--workers=1"]);
    let mut writer = Writer::start(load);
    writer.wait_for_writes(20);

    let _operator = Operator::start(cluster.world(), &Options::of(&cluster.ns.name));
    cluster.apply(&joining(&cluster, &source, "Replaced"));
    until_phase(&cluster, "Replaced");
    writer.wait_for_writes(20);
    let result = writer.finish();
    api.assert_running();
    let figure = format!("an API server during a migration: {result}\n");
    std::io::stderr().write_all(figure.as_bytes()).unwrap();
    // The cache of a resource lists again if its watch cannot continue.
    let log = api.api_log();
    let relists = log.lines().filter(|line| line.contains("reinitializing"));
    assert_eq!(relists.collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn a_new_member_is_killed_in_every_step() {
    kill_in_every_step("a_new_member_is_killed_in_every_step", true);
}

#[test]
fn an_old_member_is_killed_in_every_step() {
    kill_in_every_step("an_old_member_is_killed_in_every_step", false);
}

/// A step in which that side has no member hits the other. The clients' leases outlast the elections.
fn kill_in_every_step(test: &str, hits_new: bool) {
    let Some((cluster, source)) = prepare(test, "etcd-last-release", Access::Bitnami) else {
        return;
    };
    let clients = source.start_clients(Load { ttl_s: 120, ..LOAD });
    let _operator = Operator::start(cluster.world(), &Options::of(&cluster.ns.name));
    cluster.apply(&joining(&cluster, &source, "Replaced"));
    let mut seen: Vec<Value> = Vec::new();
    while !is_in(&cluster.object(), "Replaced") {
        let object = cluster.until("a further step", PATIENCE, |object| {
            let step = &object["status"]["migration"]["steps"][0];
            !step.is_null() && !seen.contains(step) || is_in(object, "Replaced")
        });
        seen.push(object["status"]["migration"]["steps"][0].clone());
        let own = cluster.world().kubelet.processes(&cluster.ns.name);
        let mut pods = source.pods();
        let mut old: Vec<_> =
            pods.members.iter_mut().filter(|member| member.is_running()).collect();
        let turn = seen.len();
        match (own.len(), old.len()) {
            (count @ 1.., old) if old == 0 || hits_new => {
                cluster.world().kubelet.kill(&cluster.ns.name, &own[turn % count].0);
            }
            (_, count) => old[turn % count].kill(),
        }
    }
    assert!(seen.len() >= 9, "{seen:?}");
    cluster.until_ready(3, PATIENCE);
    clients.check();
}

/// What the operator has achieved, without the parts of the status that each start rewrites.
fn achieved(cluster: &Cluster) -> Value {
    let objects = ["pods", "persistentvolumeclaims", "quoratemembers", "services"];
    let objects = objects.into_iter().flat_map(|kind| cluster.list(kind));
    let objects = objects.map(|object| {
        json!([object["metadata"]["labels"], object["metadata"]["name"], object["spec"]])
    });
    let status = cluster.status();
    let migration = &status["migration"];
    json!([
        objects.collect::<Value>(),
        status["operation"]["kind"],
        migration["steps"],
        migration["record"]
    ])
}

/// Each operator loses the response to its first change, and is killed. While that achieves nothing new,
/// the next one gets one change more.
#[test]
fn the_operator_is_killed_again_and_again() {
    let Some((cluster, source)) =
        prepare("the_operator_is_killed_again_and_again", "etcd", Access::Open)
    else {
        return;
    };
    let clients = source.start_clients(LIGHT_LOAD);
    let mut spec = joining(&cluster, &source, "Joined");
    spec["membership"]["minHealthySeconds"] = json!(0);
    cluster.apply(&spec);
    let mut change = 0;
    let mut seen = Vec::new();
    let mut run_until = |phase: &str| {
        let began = Instant::now();
        while !is_in(&cluster.object(), phase) {
            assert!(began.elapsed() < 4 * PATIENCE, "{}", cluster.status());
            let now = achieved(&cluster);
            change = if seen.contains(&now) { change + 1 } else { 1 };
            seen.push(now);
            let cut = Some(Cut::After(change));
            let operator =
                Operator::start(cluster.world(), &Options { cut, ..Options::of(&cluster.ns.name) });
            cluster.until("the last change", PATIENCE, |object| {
                operator.proxy.changes() >= change || is_in(object, phase)
            });
        }
    };
    run_until("Joined");
    set(&cluster, &json!({"rollback": true}));
    run_until("RolledBack");
    assert_eq!(source.member_names(), OLD);
    set(&cluster, &json!({"rollback": false, "until": "Replaced"}));
    run_until("Replaced");
    let _operator = Operator::start(cluster.world(), &Options::of(&cluster.ns.name));
    cluster.until_ready(3, PATIENCE);
    cluster.assert_only_objects_of(3);
    clients.check();
}

fn joined(
    test: &str,
    access: Access,
    change: &Value,
) -> Option<(Cluster, Source, Arc<Clients>, Operator)> {
    let (cluster, source) = prepare(test, "etcd-3.5.37", access)?;
    let clients = source.start_clients(LIGHT_LOAD);
    let operator = Operator::start(cluster.world(), &Options::of(&cluster.ns.name));
    cluster.apply(&with(joining(&cluster, &source, "Joined"), change));
    until_phase(&cluster, "Joined");
    Some((cluster, source, clients, operator))
}

#[test]
fn the_source_serves_while_all_new_members_hang_and_after_a_deletion() {
    let test = "the_source_serves_while_all_new_members_hang_and_after_a_deletion";
    let Some((cluster, source, clients, _operator)) = joined(test, Access::Open, &json!({})) else {
        return;
    };
    let signal_all = |signal| {
        for member in cluster.members() {
            cluster.world().kubelet.signal(&cluster.ns.name, &member, signal);
        }
    };
    until_service(&cluster, true);
    signal_all(Signal::STOP);
    until_service(&cluster, false);
    clients.take_gaps();
    signal_all(Signal::CONT);
    until_service(&cluster, true);

    cluster.kubectl(&["delete", "qc", "q", "--timeout=180s"]);
    assert_eq!(source.member_names(), OLD);
    assert!(!is_taken(&service(&cluster)));
    clients.check();
}

#[test]
fn the_hook_and_the_pods_of_bitnami_do_not_stop_a_migration() {
    let test = "the_hook_and_the_pods_of_bitnami_do_not_stop_a_migration";
    let Some((cluster, source, clients, _operator)) = joined(test, Access::Bitnami, &json!({}))
    else {
        return;
    };
    // As `helm upgrade` does. The operator may add its next member meanwhile.
    let etcdctl = source.pods().etcdctl();
    for line in etcdctl.ok(&["member", "list"]).lines().filter(|line| line.contains(", q-")) {
        eventually("the removal by the hook", STEP, || {
            let output = etcdctl.run(&["member", "remove", line.split(',').next().unwrap()]);
            let is_gone =
                output.status.success() || crate::plugin::stderr(&output).contains("not found");
            is_gone.then_some(()).ok_or(format!("{output:?}"))
        });
    }
    let selector = json!({"spec": {"selector": {"app.kubernetes.io/name": "etcd"}}});
    cluster.kubectl(&["patch", "service", "etcd", "-p", &selector.to_string()]);
    cluster.until_event("RemovedByOthers");
    cluster.until("three other members", PATIENCE, |object| {
        is_in(object, "Joined") && cluster.members().iter().all(|name| name.as_str() > "q-2")
    });

    // Without the StatefulSet in the spec, a removed Pod comes back.
    set(&cluster, &json!({"until": "Replaced", "from": {"statefulSetName": null}}));
    until_stalled(&cluster, "has added itself again");
    set(&cluster, &json!({"from": {"statefulSetName": "etcd"}}));
    until_phase(&cluster, "Replaced");
    cluster.until_ready(3, PATIENCE);
    assert!(source.pods().returns > 0);
    let taken = service(&cluster);
    assert!(is_taken(&taken) && taken["spec"]["selector"]["app.kubernetes.io/name"].is_null());
    clients.check();
}

#[test]
fn a_source_that_cannot_move_stays_as_it_is() {
    let Some((cluster, source)) =
        prepare("a_source_that_cannot_move_stays_as_it_is", "etcd-3.5.37", Access::Bitnami)
    else {
        return;
    };
    let _operator = Operator::start(cluster.world(), &Options::of(&cluster.ns.name));
    let fitting = joining(&cluster, &source, "Joined");
    let etcdctl = source.pods().etcdctl();
    let mut attempt = 0;
    let mut assert_stalls = |change: Value, text: &str| {
        // Another generation starts another check.
        attempt += 1;
        let spec = with(
            fitting.clone(),
            &json!({"podTemplate": {"annotations": {"attempt": attempt.to_string()}}}),
        );
        cluster.apply(&with(spec, &change));
        until_stalled(&cluster, text);
        assert_eq!(cluster.members(), [""; 0]);
    };
    cluster.kubectl(&[
        "create",
        "secret",
        "generic",
        "wrong",
        "--from-literal=etcd-root-password=wrong",
    ]);
    assert_stalls(
        json!({"auth": {"rootPasswordSecretName": "wrong"}}),
        "rejects the user or the password",
    );
    assert_stalls(
        json!({"migration": {"from": {"endpoints": ["http://127.0.0.1:1"]}}}),
        "does not answer",
    );
    assert_stalls(json!({"migration": {"services": ["other"]}}), "there is no Service other");
    assert_stalls(
        json!({"migration": {"from": {"statefulSetName": "other"}}}),
        "StatefulSet other",
    );

    source.pods().is_manual = true;
    source.pods().members[2].kill();
    assert_stalls(json!({}), "etcd-2: the member does not answer");
    cluster.patch(&json!({"migration": {"paused": true}}));
    source.pods().is_manual = false;
    let learner = eventually("a learner", STEP, || {
        let output =
            etcdctl.run(&["member", "add", "x", "--learner", "--peer-urls=http://127.0.0.1:1"]);
        let id =
            String::from_utf8_lossy(&output.stdout).split_whitespace().nth(1).map(str::to_owned);
        id.ok_or(format!("{output:?}"))
    });
    assert_stalls(json!({}), "has never started");
    etcdctl.ok(&["member", "remove", &learner]);
    let alarm = api::etcdserverpb::AlarmRequest { action: 1, member_id: 1, alarm: 1 };
    let path = "/etcdserverpb.Maintenance/Alarm";
    let _: api::etcdserverpb::AlarmResponse =
        source.dialer.call(&source.endpoint(), path, &alarm).unwrap();
    assert_stalls(json!({}), "NOSPACE");
    etcdctl.ok(&["alarm", "disarm"]);
    assert_eq!(source.member_names(), OLD);

    // A learner with another key is not promoted, and is replaced when the spec is corrected.
    let other = crate::world::workspace().join("node/crates/jwt/testdata/p256-pkcs8.pem");
    cluster.kubectl(&[
        "create",
        "secret",
        "generic",
        "key",
        &format!("--from-file=key={}", other.display()),
    ]);
    let jwt = json!({"secretName": "key", "secretKey": "key", "signMethod": "ES256"});
    cluster.patch(&json!({"auth": {"jwt": jwt}, "migration": {"paused": false}}));
    until_waiting_for(&cluster, "q-0 rejects the operator's token");
    assert_eq!(cluster.status()["quorum"]["voters"], 3);
    cluster.patch(&json!({"auth": {"jwt": with(fitting["auth"]["jwt"].clone(), &json!({"signMethod": "RS256"}))}}));
    until_phase(&cluster, "Joined");
}

#[test]
fn a_second_migration_and_a_new_member_of_the_source_are_reported() {
    let Some((mut cluster, source)) = prepare(
        "a_second_migration_and_a_new_member_of_the_source_are_reported",
        "etcd",
        Access::Open,
    ) else {
        return;
    };
    let _operator = Operator::start(cluster.world(), &Options::of(&cluster.ns.name));
    // Both pass their checks before either has a member.
    let spec = with(
        joining(&cluster, &source, "Joined"),
        &json!({"replicas": 1, "migration": {"services": [], "from": {"unusedNames": ["etcd"]}}}),
    );
    for name in ["q", "r"] {
        cluster.name = name.to_owned();
        cluster.apply(&spec);
    }
    let first = eventually("one of the two", PATIENCE, || {
        let clusters = cluster.list("quorateclusters");
        let first = clusters.iter().position(|cluster| is_in(cluster, "Joined"));
        let second = first.map(|first| clusters[1 - first]["status"]["waiting"].to_string());
        let is_told = second.is_some_and(|message| message.contains("another"));
        first
            .filter(|_| is_told)
            .map(|first| names(&clusters)[first].clone())
            .ok_or(format!("{clusters:?}"))
    });
    assert!(cluster.members().iter().all(|name| name.starts_with(&first)));
    cluster.kubectl(&["delete", "qc", if first == "q" { "r" } else { "q" }]);
    cluster.name = first;

    let etcdctl = source.pods().etcdctl();
    eventually("a learner", STEP, || {
        let output =
            etcdctl.run(&["member", "add", "x", "--learner", "--peer-urls=http://127.0.0.1:1"]);
        output.status.success().then_some(()).ok_or(format!("{output:?}"))
    });
    set(&cluster, &json!({"until": "Replaced"}));
    until_stalled(&cluster, "was not added by the operator");
    set(&cluster, &json!({"rollback": true}));
    until_phase(&cluster, "RolledBack");
    assert_eq!(source.member_names(), ["", "etcd-0", "etcd-1", "etcd-2"]);
}

#[test]
fn certificates_that_expire_halfway_stop_the_migration_until_they_are_renewed() {
    let test = "certificates_that_expire_halfway_stop_the_migration_until_they_are_renewed";
    let Some((cluster, source)) = prepare(test, "etcd", Access::Tls) else {
        return;
    };
    let clients = source.start_clients(LIGHT_LOAD);
    let spec = joining(&cluster, &source, "Joined");
    let lifetime = Duration::from_secs(90);
    issue(&cluster, &source, lifetime);
    let issued = Instant::now();
    let start = || Operator::start(cluster.world(), &Options::of(&cluster.ns.name));
    let operator = start();
    cluster.apply(&with(
        spec,
        &json!({"migration": {"services": [], "from": {"unusedNames": ["etcd"]}}}),
    ));
    until_phase(&cluster, "Joined");
    cluster.until("the expiry", PATIENCE, |_| issued.elapsed() > lifetime);
    // Open connections outlast their certificates.
    drop(operator);
    let _operator = start();
    set(&cluster, &json!({"until": "Replaced"}));
    until_stalled(&cluster, "is valid only from");
    assert_eq!(cluster.status()["migration"]["record"]["stage"], "Reversible");
    clients.check();
    issue(&cluster, &source, 100 * lifetime);
    set(&cluster, &json!({"services": ["etcd"]}));
    until_phase(&cluster, "Replaced");
    cluster.until_ready(3, PATIENCE);
    clients.check();
}
