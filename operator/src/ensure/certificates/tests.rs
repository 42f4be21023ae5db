//! The Secrets of a cluster at an API server in memory.

use std::sync::Arc;
use std::time::Duration;

use ::certificates::{KeyPair, Period, Subject, issue, new_authority};
use crd::OPERATOR_USER;
use k8s_openapi::ByteString;
use kube::ResourceExt as _;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::secrets::{AUTHORITIES, CERTIFICATE, ENDPOINTS, KEY};
use super::*;
use crate::clock::now_ms;
use crate::context::Context;
use crate::context::certificate_cache::READ_AGAIN_MAX;
use crate::fixtures::{Fixture, Requests, api_server, context, scope};
use crate::intervals::AT_REST;

type Secrets = Arc<Mutex<BTreeMap<String, Value>>>;

/// The entry of [`Secrets`] that is the response to each change of a Certificate.
const REJECTION: &str = "the rejection";

/// An API server that stores Secrets, and a cluster with TLS.
fn start(tls: Value) -> (Context, Requests, Secrets, Fixture) {
    let secrets = Secrets::default();
    let (client, requests) = api_server({
        let secrets = Arc::clone(&secrets);
        move |request| {
            let line = request.line();
            if line.starts_with("PATCH certificates/") {
                return secrets.lock().get(REJECTION).cloned();
            }
            let name = line.split_once(" secrets/")?.1.to_owned();
            let mut secrets = secrets.lock();
            if request.method != http::Method::GET {
                let mut object = request.body.clone();
                object["metadata"]["uid"] = json!(name);
                secrets.insert(name.clone(), object);
            }
            secrets.get(&name).cloned()
        }
    });
    let mut fixture = Fixture::settled();
    let tls = serde_json::from_value(tls).expect("a spec");
    Arc::make_mut(&mut fixture.objects.cluster).spec.tls = tls;
    (context(client), requests, secrets, fixture)
}

async fn ensure(context: &Context, fixture: &Fixture) -> Result<(), String> {
    ensure_after(context, fixture, READ_AGAIN_MAX).await
}

/// A reconcile at this time after the last read of the Secrets.
async fn ensure_after(context: &Context, fixture: &Fixture, time: Duration) -> Result<(), String> {
    let scope = scope(context);
    scope.with_cache(|cache| {
        if let Some(certificates) = &mut cache.certificates {
            certificates.read_at = Instant::now() - time;
        }
    });
    let done = ensure_certificates(&scope, &fixture.objects, true).await;
    done.map_err(|error| error.to_string())
}

fn base64(text: &str) -> Value {
    json!(ByteString(text.as_bytes().to_vec()))
}

fn an_hour() -> Period {
    Period { now_s: now_ms() / 1000, lifetime_s: 3600 }
}

const MEMBER_NAMES: [&str; 3] = ["a.n.svc", "a-peers.n.svc", "*.a-peers.n.svc"];

/// Stores a Secret of a user or of cert-manager.
fn give(secrets: &Secrets, authority: &KeyPair, name: &str, names: &[&str]) -> KeyPair {
    let subject = Subject {
        common_name: name.to_owned(),
        names: names.iter().map(|name| (*name).to_owned()).collect(),
    };
    let pair = issue(authority, &subject, an_hour()).expect("a certificate");
    let data = json!({
        AUTHORITIES: base64(&authority.certificate),
        CERTIFICATE: base64(&pair.certificate), KEY: base64(&pair.key),
    });
    let object = json!({"metadata": {"name": name}, "data": data});
    secrets.lock().insert(name.to_owned(), object);
    pair
}

fn set_ready(fixture: &mut Fixture) {
    let ready = json!({"type": "Ready", "status": "True", "reason": "Ready", "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z"});
    let status = serde_json::from_value(json!({"conditions": [ready]}));
    Arc::make_mut(&mut fixture.objects.cluster).status = status.expect("a status");
}

fn value(secrets: &Secrets, name: &str, key: &str) -> String {
    let data = secrets.lock()[name]["data"][key].clone();
    let ByteString(value) = serde_json::from_value(data).expect("a value in base64");
    String::from_utf8(value).expect("text")
}

#[tokio::test]
async fn a_cluster_with_tls_gets_its_certificates_once() {
    let (context, requests, secrets, fixture) = start(json!({"enabled": true}));
    ensure(&context, &fixture).await.expect("the Secrets are written");
    let written = |requests: &Requests| -> Vec<String> {
        let lines = requests.take_lines().into_iter();
        lines.filter(|line| !line.starts_with("GET")).collect()
    };
    assert_eq!(
        written(&requests),
        [
            "PATCH secrets/a-ca",
            "PATCH secrets/a-ca-copy",
            "PATCH secrets/a-server",
            "PATCH secrets/a-operator",
            "PATCH secrets/a-client"
        ]
    );
    assert_eq!(value(&secrets, "a-client", ENDPOINTS), "https://a.n.svc:2379");
    let authority = value(&secrets, "a-ca", CERTIFICATE);
    for name in ["a-client", "a-server"] {
        assert_eq!(value(&secrets, name, AUTHORITIES), authority);
    }
    ensure(&context, &fixture).await.expect("nothing to do");
    assert_eq!(written(&requests), [""; 0]);
    // A new authority is trusted first, and used later.
    secrets.lock().remove("a-ca");
    let before = value(&secrets, "a-server", CERTIFICATE);
    ensure(&context, &fixture).await.expect("a new authority");
    assert_eq!(written(&requests).len(), 5);
    let trusted = value(&secrets, "a-server", AUTHORITIES);
    assert!(trusted.contains(authority.trim()) && trusted.len() > authority.len());
    assert_eq!(value(&secrets, "a-server", CERTIFICATE), before);
    let status = tls_status(&scope(&context)).expect("a change");
    let by = crate::clock::ms(&status.restart_clients_by.expect("a date"));
    assert!(by > now_ms() + 3000 * 86_400_000, "{}", status.message);
    ensure(&context, &fixture).await.expect("nothing to do");
    assert_eq!(written(&requests), [""; 0]);

    // After a theft, nothing of the old authorities is left.
    secrets.lock().remove("a-ca");
    secrets.lock().remove("a-server");
    ensure(&context, &fixture).await.expect("a new authority");
    let authority = value(&secrets, "a-ca", CERTIFICATE);
    for name in ["a-client", "a-operator", "a-server"] {
        assert_eq!(value(&secrets, name, AUTHORITIES), authority);
    }
    assert_eq!(value(&secrets, "a-ca-copy", CERTIFICATE), authority);
    assert_eq!(tls_status(&scope(&context),), None);
}

#[tokio::test]
async fn certificates_of_a_user_are_checked_and_copied() {
    let tls = json!({"enabled": true, "serverSecretName": "mine", "clientSecretName": "app"});
    let (context, _, secrets, mut fixture) = start(tls);
    let error = ensure(&context, &fixture).await.expect_err("no Secret");
    assert!(error.contains("there is no Secret mine with the keys ca.crt"), "{error}");
    let period = an_hour();
    let authority = new_authority("of the user", period).expect("an authority");
    let store = |name: &str, names: &[&str]| give(&secrets, &authority, name, names);
    let app = store("app", &[]);
    store("mine", &["a.n.svc", "a-peers.n.svc"]);
    let error = ensure(&context, &fixture).await.expect_err("a name is missing");
    assert!(
        error.contains("Secret mine: the certificate lacks the names *.a-peers.n.svc"),
        "{error}"
    );
    let mine = store("mine", &MEMBER_NAMES);
    ensure(&context, &fixture).await.expect("valid certificates");
    assert_eq!(value(&secrets, "a-client", CERTIFICATE), app.certificate);
    assert_eq!(value(&secrets, "a-server", KEY), mine.key);
    assert!(!secrets.lock().contains_key("a-ca"));
    assert_eq!(value(&secrets, "a-operator", KEY), app.key);

    // A renewal that the members would reject does not reach them.
    let valid = secrets.lock()["mine"].clone();
    store("mine", &[]);
    let error = ensure(&context, &fixture).await.expect_err("only for clients");
    assert!(error.contains("lacks the extended key usage"), "{error}");
    for name in ["of the user", "another one"] {
        let other = new_authority(name, period).expect("an authority");
        let mut object = valid.clone();
        object["data"][AUTHORITIES] = json!(ByteString(other.certificate.into_bytes()));
        secrets.lock().insert("mine".to_owned(), object);
        let error = ensure(&context, &fixture).await.expect_err("another authority");
        assert!(error.contains("was not issued by an authority"), "{error}");
    }
    assert_eq!(value(&secrets, "a-server", KEY), mine.key);
    secrets.lock().insert("mine".to_owned(), valid);

    // Nor does a client get one. Its authority may be in the Secret of the members.
    let other = new_authority("another one", period).expect("an authority");
    let subject = Subject { common_name: "app".to_owned(), names: Vec::new() };
    let foreign = issue(&other, &subject, period).expect("a certificate");
    let set = |name: &str, key: &str, text: &str| {
        let mut secrets = secrets.lock();
        let object = secrets.get_mut(name).expect("the Secret exists");
        object["data"][key] = json!(ByteString(text.as_bytes().to_vec()));
    };
    set("app", CERTIFICATE, &foreign.certificate);
    set("app", KEY, &foreign.key);
    let error = ensure(&context, &fixture).await.expect_err("no chain");
    assert!(error.contains("Secret app: the certificate was not issued by"), "{error}");
    for name in ["a-client", "a-operator"] {
        assert_eq!(value(&secrets, name, KEY), app.key);
    }
    // Members would not start with it.
    store("app", &[]);
    let damaged = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";
    set("app", AUTHORITIES, damaged);
    let error = ensure(&context, &fixture).await.expect_err("no authority");
    assert!(error.contains("Secret app, ca.crt: members cannot"), "{error}");
    assert_eq!(value(&secrets, "a-server", AUTHORITIES), authority.certificate);
    set("app", AUTHORITIES, "");
    ensure(&context, &fixture).await.expect("a known authority");

    // With auth, a certificate for another user would lock the operator out.
    let own = store(OPERATOR_USER, &[]);
    let spec = &mut Arc::make_mut(&mut fixture.objects.cluster).spec;
    spec.auth.enabled = true;
    spec.tls.operator_secret_name = Some(OPERATOR_USER.to_owned());
    ensure(&context, &fixture).await.expect("valid certificates");
    let spec = &mut Arc::make_mut(&mut fixture.objects.cluster).spec;
    spec.tls.operator_secret_name = Some("app".to_owned());
    let renewed = store("app", &[]);
    let error = ensure(&context, &fixture).await.expect_err("another user");
    assert!(error.contains("has the common name \"app\""), "{error}");
    assert_eq!(value(&secrets, "a-operator", KEY), own.key);
    assert_eq!(value(&secrets, "a-client", KEY), renewed.key);
}

/// Applications may have certificates of any authority in the `ca.crt` of the clients' Secret.
#[tokio::test]
async fn authorities_stay_trusted_while_their_secret_is_missing() {
    let tls = json!({"enabled": true, "serverSecretName": "mine", "clientSecretName": "app"});
    let (context, _, secrets, fixture) = start(tls);
    let [own, other] =
        ["own", "other"].map(|name| new_authority(name, an_hour()).expect("an authority"));
    give(&secrets, &own, "mine", &MEMBER_NAMES);
    give(&secrets, &own, "app", &[]);
    let mut app = secrets.lock()["app"].clone();
    app["data"][AUTHORITIES] = base64(&other.certificate);
    secrets.lock().insert("app".to_owned(), app);
    ensure(&context, &fixture).await.expect("valid");
    let trusted = value(&secrets, "a-server", AUTHORITIES);
    assert!(trusted.contains(other.certificate.trim()));

    secrets.lock().remove("app");
    ensure(&context, &fixture).await.expect_err("no Secret");
    assert_eq!(value(&secrets, "a-server", AUTHORITIES), trusted);
    assert_eq!(tls_status(&scope(&context),), None);

    // A Secret without the authority ends the trust in it.
    give(&secrets, &own, "app", &[]);
    ensure(&context, &fixture).await.expect("valid");
    assert_eq!(value(&secrets, "a-server", AUTHORITIES), own.certificate);
}

/// The members run without TLS until the certificates are valid.
#[tokio::test]
async fn a_running_cluster_does_not_change_while_its_certificates_are_missing() {
    let tls = json!({"enabled": true, "serverSecretName": "mine", "clientSecretName": "app"});
    let (context, _, _, mut fixture) = start(tls);
    let goal = |objects: &ClusterObjects| objects.transport_goal(None).transport;
    assert_eq!(goal(&fixture.objects), crd::Transport::Mixed);
    let missing = ensure(&context, &fixture).await.is_err();
    fixture.objects.lacks_certificates = missing;
    assert_eq!(goal(&fixture.objects), crd::Transport::Plain);
    assert!(!fixture.objects.needs_certificates());
}

#[tokio::test]
async fn certificates_are_requested_from_cert_manager() {
    let tls = json!({"enabled": true, "issuerRef": {"name": "shop-ca"}, "duration": "30m"});
    let (context, requests, secrets, fixture) = start(tls);
    let error = ensure(&context, &fixture).await.expect_err("nothing is issued");
    assert!(error.contains("has not issued the certificate a-server yet"), "{error}");
    let applied = || {
        let mut all = requests.take();
        all.retain(|request| request.line().starts_with("PATCH certificates/"));
        all
    };
    let first = applied();
    let names = first.iter().map(|request| &request.body["metadata"]["name"]);
    assert_eq!(names.collect::<Vec<_>>(), ["a-server", "a-operator", "a-client"]);
    let spec = &first[0].body["spec"];
    assert_eq!(spec["issuerRef"]["kind"], "Issuer");
    assert_eq!(spec["secretName"], "a-server-issued");
    assert_eq!(spec["duration"], "1h", "the minimum of cert-manager");

    // This API server does not store Certificates, as if they were deleted each time.
    let authority = new_authority("shop-ca", an_hour()).expect("an authority");
    give(&secrets, &authority, "a-server-issued", &MEMBER_NAMES);
    give(&secrets, &authority, "a-operator-issued", &[]);
    give(&secrets, &authority, "a-client-issued", &[]);
    for _ in 0..2 {
        let done = ensure_after(&context, &fixture, AT_REST).await;
        done.expect("valid certificates");
        assert_eq!(applied().len(), 3);
    }
}

/// Somebody else has edited the Certificates, so each apply is a conflict.
#[tokio::test]
async fn renewals_are_copied_while_the_certificates_cannot_be_applied() {
    let tls = json!({"enabled": true, "issuerRef": {"name": "shop-ca"}});
    let (context, _, secrets, fixture) = start(tls);
    let conflict = json!({"kind": "Status", "status": "Failure", "code": 409,
        "reason": "Conflict", "message": "conflict with kubectl-edit"});
    secrets.lock().insert(REJECTION.to_owned(), conflict);
    let authority = new_authority("shop-ca", an_hour()).expect("an authority");
    give(&secrets, &authority, "a-operator-issued", &[]);
    give(&secrets, &authority, "a-client-issued", &[]);
    for _ in 0..2 {
        let issued = give(&secrets, &authority, "a-server-issued", &MEMBER_NAMES);
        let error = ensure(&context, &fixture).await.expect_err("a conflict");
        assert!(error.contains("cannot apply a Certificate"), "{error}");
        assert_eq!(value(&secrets, "a-server", KEY), issued.key);
    }
}

#[tokio::test]
async fn a_corrected_secret_is_copied_in_the_next_reconcile() {
    let tls = json!({"enabled": true, "serverSecretName": "mine", "clientSecretName": "app"});
    let (context, _, secrets, mut fixture) = start(tls);
    set_ready(&mut fixture);
    let authority = new_authority("of the user", an_hour()).expect("an authority");
    give(&secrets, &authority, "app", &[]);
    for _ in 0..2 {
        let mine = give(&secrets, &authority, "mine", &MEMBER_NAMES);
        let done = ensure_after(&context, &fixture, AT_REST).await;
        done.expect("valid certificates");
        assert_eq!(value(&secrets, "a-server", KEY), mine.key);
    }
}

#[tokio::test]
async fn the_operators_secrets_are_read_seldom_or_after_an_annotation() {
    let (context, requests, _, mut fixture) = start(json!({"enabled": true}));
    set_ready(&mut fixture);
    ensure(&context, &fixture).await.expect("the Secrets");
    for (annotation, is_read) in [(None, false), (Some("a"), true), (Some("a"), false)] {
        requests.take();
        let annotations = Arc::make_mut(&mut fixture.objects.cluster).annotations_mut();
        annotations.extend(annotation.map(|key| (key.to_owned(), String::new())));
        let done = ensure_after(&context, &fixture, 10 * AT_REST).await;
        assert_eq!((done, !requests.take().is_empty()), (Ok(()), is_read));
    }
}

/// Objects that were stored before the validation had a maximum, and annotations that people edit.
#[tokio::test]
async fn extreme_durations_and_dates_are_handled() {
    let dates = [
        ("18446744073709551615", "9999-12-31T23:59:59Z"),
        ("9223372036854775807", "0000-01-01T00:00:00Z"),
        ("-1", "tomorrow"),
    ];
    for duration in ["2000000h", "2562047h", "999999999h999999999h", "0s", "x"] {
        let tls = json!({"enabled": true, "duration": duration});
        let (context, _, secrets, mut fixture) = start(tls);
        ensure(&context, &fixture).await.expect(duration);
        for (seconds, date) in dates {
            let annotations = json!({"quorate.dev/authority-added-at": seconds,
                "quorate.dev/old-authorities-trusted-until": seconds});
            for object in secrets.lock().values_mut() {
                object["metadata"]["annotations"] = annotations.clone();
            }
            let restarted = (crd::CLIENTS_RESTARTED_ANNOTATION.to_owned(), date.to_owned());
            let cluster = Arc::make_mut(&mut fixture.objects.cluster);
            cluster.metadata.annotations = Some([restarted].into());
            ensure(&context, &fixture).await.expect(duration);
            secrets.lock().remove("a-ca");
            ensure(&context, &fixture).await.expect(duration);
            let status = tls_status(&scope(&context)).expect("a change");
            let stored = serde_json::from_value::<TlsStatus>(json!(status));
            assert_eq!(stored.expect("a status"), status);
        }
    }
}
