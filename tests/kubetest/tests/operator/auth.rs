//! `spec.auth`: users, roles and passwords, and the operator's own work while authentication is enabled.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};
use testkit::{Etcdctl, eventually};

use crate::api_proxy::Cut;
use crate::cluster::{Cluster, STEP, condition, names, spec};
use crate::operator::{Operator, Options};
use crate::plugin::{User, stderr};
use crate::tls::{etcdctl, pod_uids, secret, secret_files, tls_of, until_transport};
use crate::world::{World, whole, world};

/// A cluster of one member.
fn create(world: &'static World, word: &str, auth: &Value) -> Cluster {
    let cluster = Cluster::planned(world, word);
    let mut spec = spec(1);
    spec["membership"]["acceptOutage"] = json!(true);
    spec["tls"] = tls_of(&cluster, &json!({}));
    spec["auth"] = auth.clone();
    cluster.apply(&spec);
    cluster
}

pub(crate) fn set_password(cluster: &Cluster, name: &str, password: &str) {
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "stringData": {"password": password},
        "metadata": {"name": name, "namespace": cluster.ns.name},
    });
    cluster.world().apply(&secret).expect("a valid Secret");
}

/// On busy cores, the hash of a password takes longer than the two seconds that etcdctl waits.
fn for_logins(cluster: &Cluster) -> Etcdctl {
    etcdctl(cluster, "q-client").flag("--dial-timeout", "30s")
}

#[track_caller]
fn assert_fails(etcdctl: &Etcdctl, words: &[&str], reason: &str) {
    let output = etcdctl.run(words);
    let failed = !output.status.success() && stderr(&output).contains(reason);
    assert!(failed, "{words:?}: {output:?}");
}

#[test]
fn users_roles_and_passwords_follow_the_spec() {
    let Some(world) = world("users_roles_and_passwords_follow_the_spec") else {
        return;
    };
    let permissions = |access: &str| {
        json!([{"name": "orders", "permissions": [
            {"key": "/orders/", "access": "Read"},
            {"prefix": "/orders/", "access": access},
        ]}])
    };
    let user = json!({"name": "shop", "roles": ["orders"], "passwordSecretName": "shop"});
    let auth = json!({"enabled": true, "users": [user], "roles": permissions("ReadWrite")});
    let cluster = create(world, "auth", &auth);
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let change = |auth: Value| {
        cluster.patch(&json!({"auth": auth}));
        cluster.until_ready(1, STEP)
    };

    // A missing password does not keep the store open.
    let object = cluster.until("the missing Secret in the conditions", STEP, |object| {
        let conditions = object["status"]["conditions"].to_string();
        conditions.contains("AuthPending") && conditions.contains("needs a Secret shop")
    });
    assert_eq!(condition(&object, "Ready"), "False");
    assert_eq!(object["status"]["auth"]["enabled"], true);
    let pods = pod_uids(&cluster);
    set_password(&cluster, "shop", "first");
    cluster.until_ready(1, STEP);

    let client = for_logins(&cluster);
    let shop = etcdctl(&cluster, "q-user-shop");
    client.ok(&["put", "/prices/tea", "3"]);
    assert_fails(&client, &["user", "list"], "permission denied");
    shop.ok(&["put", "/orders/1", "tea"]);
    assert_fails(&shop, &["get", "/prices/tea"], "permission denied");
    let read_with = |user: &'static str| ["--user", user, "get", "/orders/1"];
    client.ok(&read_with("shop:first"));

    // Changes by hand: two users that the spec does not list, and two changes that it contradicts.
    let login = format!("root:{}", secret(&cluster, "q-root", "password"));
    let root = for_logins(&cluster).flag("--user", &login);
    root.ok(&["user", "add", "by-hand", "--no-password"]);
    root.ok(&["user", "add", "listed-later:old"]);
    root.ok(&["user", "grant-role", "shop", "root"]);
    root.ok(&["user", "delete", "quorate-operator"]);
    eventually("the roles of the spec", STEP, || {
        let output = shop.run(&["get", "/prices/tea"]);
        std::thread::sleep(std::time::Duration::from_millis(300));
        let is_denied = stderr(&output).contains("permission denied");
        is_denied.then_some(()).ok_or(format!("{output:?}"))
    });

    set_password(&cluster, "shop", "second");
    change(json!({"roles": permissions("Read")}));
    assert_fails(&shop, &["put", "/orders/1", "x"], "permission denied");
    assert_fails(&client, &read_with("shop:first"), "authentication failed");
    client.ok(&read_with("shop:second"));
    change(json!({"users": [{"name": "shop", "roles": ["orders"]}, {"name": "listed-later"}]}));
    assert_fails(&client, &read_with("listed-later:old"), "authentication failed");
    assert_fails(&client, &read_with("shop:second"), "authentication failed");
    shop.ok(&["get", "/orders/1"]);

    change(json!({"users": [], "roles": []}));
    assert_fails(&shop, &["get", "/orders/1"], "permission denied");
    let users = root.ok(&["user", "list"]);
    assert_eq!(users, "by-hand\nq-client\nquorate-operator\nroot\n");
    assert_eq!(root.ok(&["role", "list"]), "quorate-client\n");
    assert!(!names(&cluster.list("secrets")).contains(&"q-user-shop".to_owned()));
    assert_eq!(pod_uids(&cluster), pods, "no Pod was restarted");

    // Without TLS a client needs a password, and cannot get around it through the peer port.
    cluster.patch(&json!({"tls": {"allowPlaintext": true}}));
    until_transport(&cluster, "PeerTLS");
    assert_fails(&cluster.etcdctl(), &["get", "a"], "user name is empty");
    cluster.etcdctl().ok(&["--user", &login, "get", "a"]);
    let mut response = String::new();
    TcpStream::connect((cluster.address("q-0"), 2380))
        .and_then(|mut peer| {
            peer.write_all(b"GET /members HTTP/1.0\r\n\r\n")?;
            peer.read_to_string(&mut response)
        })
        .expect("the peer port responds");
    assert!(response.contains("HTTPS server"), "{response}");

    // Both in one edit: the operator needs TLS until it has disabled authentication.
    cluster.patch(&json!({"auth": null, "tls": {"enabled": false}}));
    until_transport(&cluster, "Plain");
    assert_eq!(cluster.status()["auth"], Value::Null);
    cluster.etcdctl().ok(&["get", "/orders/1"]);
    operator.assert_permissions_suffice();
}

#[test]
fn a_password_with_a_line_break_is_reported_and_its_correction_is_applied() {
    let test = "a_password_with_a_line_break_is_reported_and_its_correction_is_applied";
    let Some(world) = world(test) else { return };
    let user = json!({"name": "App_user", "roles": ["root"], "passwordSecretName": "app"});
    let cluster = create(world, "password", &json!({"enabled": true, "users": [user]}));
    set_password(&cluster, "app", "secret\n");
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let object = cluster.until_ready(1, STEP * 2);
    let warnings = object["status"]["auth"]["warnings"].to_string();
    let expected = "App_user in Secret app ends with a line break";
    assert!(warnings.contains(expected), "{warnings}");
    cluster.until_event("PasswordHasWhitespace");
    etcdctl(&cluster, "q-user-app-user").ok(&["user", "list"]);
    // As an application that gets it from the Secret.
    let client = for_logins(&cluster);
    client.ok(&["--user", "App_user:secret\n", "user", "list"]);

    set_password(&cluster, "app", "secret");
    cluster.until("the corrected password", STEP, |object| {
        object["status"]["auth"]["warnings"].is_null()
    });
    client.ok(&["--user", "App_user:secret", "user", "list"]);
}

/// The operator's certificate permits a promotion, and that of applications does not.
fn promote_with_the_plugin(cluster: &Cluster, learner: &str) {
    let user = User::of(cluster.world(), &cluster.ns.name);
    let endpoints = format!("--endpoints={}:2379", cluster.address("q-0"));
    let promote = |name: &str| {
        let [ca, cert, key] = secret_files(cluster, name);
        let tls = ["--cacert", &ca, "--cert", &cert, "--key", &key];
        let words = ["quorate", "promote", "q", learner, &endpoints];
        user.run_with_input(&[&words[..], &tls].concat(), "")
    };
    let denied = stderr(&promote("q-client"));
    assert!(denied.contains("permission denied"), "{denied}");
    eventually("a promotion", STEP, || {
        let output = promote("q-operator");
        let is_promoted =
            String::from_utf8_lossy(&output.stdout).contains("is promoted: q has 2 voters");
        is_promoted.then_some(()).ok_or(stderr(&output))
    });
}

#[test]
fn members_are_added_and_a_quorum_is_recovered_with_auth() {
    let Some(world) = world("members_are_added_and_a_quorum_is_recovered_with_auth") else {
        return;
    };
    let cluster = create(world, "auth-life", &json!({"enabled": true}));
    let mut options = Options::of(&cluster.ns.name);
    if whole() {
        // Each of these operators is killed after one change.
        options.cut = Some(Cut::After(1));
        eventually("a ready cluster", STEP * 3, || {
            let operator = Operator::start(world, &options);
            world.wait(operator.proxy.wait_closed(STEP / 4));
            let object = cluster.object();
            let is_ready = condition(&object, "Ready") == "True";
            is_ready.then_some(()).ok_or(object.to_string())
        });
        options.cut = None;
    }
    let mut operator = Operator::start(world, &options);
    let object = cluster.until_ready(1, STEP);
    assert_eq!(object["status"]["auth"]["rootSecretName"], "q-root");
    etcdctl(&cluster, "q-client").ok(&["put", "kept", "value"]);
    cluster.scale(3);
    if whole() {
        cluster.until("a learner with a Pod", STEP, |_| cluster.list("pods").len() > 1);
        operator.kill();
        promote_with_the_plugin(&cluster, "q-1");
        operator = Operator::start(world, &options);
    }
    cluster.until_ready(3, STEP * 2);

    // An operator that starts without a quorum could not log in with a password.
    operator.kill();
    cluster.lose_volume("q-1");
    cluster.lose_volume("q-2");
    let operator = Operator::start(world, &options);
    cluster.until_waiting("QuorumLost", STEP);
    cluster.until("the status of the survivor", STEP, |object| {
        object["status"]["members"][0]["health"] == "Unhealthy"
    });
    if whole() {
        let id = object["status"]["clusterID"].as_str().expect("an ID");
        let request = format!("quorate.dev/recover-from={id}/q-0");
        cluster.kubectl(&["annotate", "qc", "q", &request]);
        cluster.until_ready(3, STEP * 3);
        let client = etcdctl(&cluster, "q-client");
        assert_eq!(client.ok(&["get", "kept"]), "kept\nvalue\n");
        assert_fails(&client, &["user", "list"], "permission denied");
    }
    operator.assert_permissions_suffice();
}
