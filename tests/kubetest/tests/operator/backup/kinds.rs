//! `QuorateBackup`, `QuorateBackupSchedule` and `restoreFrom` with the operator.

mod accidents;

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use testkit::eventually;

use super::assert_contains;
use super::data::Data;
use super::s3::{BUCKET, CREDENTIALS, Fault, S3};
use super::tool::text;
use crate::api_proxy::Cut;
use crate::cluster::{Cluster, STEP, condition, names, spec};
use crate::crds::with;
use crate::monitoring::assert_panels_have_data;
use crate::operator::{Operator, Options};
use crate::prometheus::{Prometheus, world_with_prometheus};
use crate::world::{whole, world};

const BACKUP: &str = "QuorateBackup";
const SCHEDULE: &str = "QuorateBackupSchedule";
const CLUSTER: &str = "QuorateCluster";

/// A time of a schedule that does not come during a test.
const RARELY: &str = "7 4 29 1 *";

/// A namespace with an operator and the credentials of a store.
struct Scene {
    operator: Operator,
    cluster: Cluster,
    s3: S3,
}

impl Scene {
    fn new(word: &str, scheme: &str) -> Option<Self> {
        let world = world(word)?;
        let s3 = S3::start(word, scheme)?;
        let cluster = Cluster::planned(world, word);
        let restricted = "pod-security.kubernetes.io/enforce=restricted";
        cluster.kubectl(&["label", "--overwrite", "namespace", &cluster.ns.name, restricted]);
        let [id, key] = CREDENTIALS.map(|(name, value)| format!("--from-literal={name}={value}"));
        let authority = format!("--from-file=ca.crt={}", s3.authority.cert());
        cluster.kubectl(&["create", "secret", "generic", "s3", &id, &key, &authority]);
        let operator = Operator::start(world, &Options::of(&cluster.ns.name));
        Some(Self { operator, cluster, s3 })
    }

    /// Starts the cluster `q` with one member.
    fn start(&self) -> Data {
        self.cluster.apply(&spec(1));
        self.cluster.until_ready(1, STEP);
        Data::of(&format!("{}:2379", self.cluster.address("q-0")))
    }

    /// Waits until a restored cluster of one member is ready.
    fn restored(&self, name: &str) -> Data {
        until_contains("True", || {
            condition(&json!({"status": self.status(CLUSTER, name)}), "Ready").to_owned()
        });
        Data::of(&format!("{}:2379", self.cluster.address(&format!("{name}-0"))))
    }

    fn try_apply(&self, kind: &str, name: &str, change: &Value) -> Result<String, String> {
        let s3 = json!({"bucket": BUCKET, "endpoint": self.s3.url, "credentialsSecretName": "s3"});
        let base = match kind {
            CLUSTER => spec(1),
            BACKUP => json!({"clusterName": "q", "store": {"s3": s3}}),
            _ => json!({"clusterName": "q", "store": {"s3": s3}, "schedule": RARELY}),
        };
        self.cluster.world().apply(&json!({
            "apiVersion": "quorate.dev/v1alpha1", "kind": kind,
            "metadata": {"name": name, "namespace": self.cluster.ns.name},
            "spec": with(base, change),
        }))
    }

    #[track_caller]
    fn apply(&self, kind: &str, name: &str, change: Value) {
        self.try_apply(kind, name, &change).expect("the object is valid");
    }

    fn status(&self, kind: &str, name: &str) -> Value {
        let mut all = self.cluster.list(&format!("{}s", kind.to_lowercase())).into_iter();
        all.find(|object| object["metadata"]["name"] == name).unwrap_or_default()["status"].clone()
    }

    /// Waits until the status, as JSON, contains a text.
    fn until(&self, kind: &str, name: &str, part: &str) -> Value {
        until_contains(part, || self.status(kind, name))
    }

    fn until_gone(&self, kind: &str, name: &str) {
        until_contains("false", || {
            names(&self.cluster.list(kind)).iter().any(|listed| listed == name)
        });
    }

    fn until_warning(&self, kind: &str, reason: &str) {
        until_contains(reason, || {
            let events = self.cluster.list("events").into_iter();
            let events = events
                .filter(|event| event["regarding"]["kind"] == kind && event["type"] == "Warning");
            events.map(|event| event["reason"].clone()).collect::<Value>()
        });
    }
}

fn until_contains<T: ToString>(part: &str, read: impl Fn() -> T) -> T {
    eventually(part, 2 * STEP, || {
        let value = read();
        if value.to_string().contains(part) {
            return Ok(value);
        }
        std::thread::sleep(Duration::from_millis(200));
        Err(value.to_string())
    })
}

fn restore_from(from: Value) -> Value {
    json!({"bootstrap": {"restoreFrom": from}})
}

#[test]
fn a_cluster_with_tls_and_auth_is_restored_with_three_members() {
    let Some(mut scene) = Scene::new("restore", "https") else {
        return;
    };
    let namespace = scene.cluster.ns.name.clone();
    // Members have no DNS names here.
    let hosts = manifests::HostTemplate::parse("{loopback}").unwrap();
    let address = |member: &str| hosts.host(&namespace, "", member, None).name;
    let names = ["q-0", "new-0", "new-1", "new-2"].map(address);
    let secure = json!({"tls": {"enabled": true, "extraNames": names}, "auth": {"enabled": true},
        "membership": {"replaceFailedAfter": "10m"}});
    let etcdctl = |scene: &Scene, member: &str| {
        let secret = manifests::operator_secret_name(&scene.cluster.name);
        let dir = scene.s3.dir().join(&secret);
        let secret = scene.cluster.kubectl(&["get", "secret", &secret, "--output=json"]);
        crate::fake_kubelet::write_secret(&dir, &serde_json::from_str(&secret).unwrap());
        let file = |name: &str| dir.join(name).display().to_string();
        let etcdctl =
            testkit::Etcdctl::new(&[format!("https://{}:2379", address(member))]).unwrap();
        etcdctl
            .flag("--cacert", &file("ca.crt"))
            .flag("--cert", &file("tls.crt"))
            .flag("--key", &file("tls.key"))
    };
    // The new cluster has the spec of a time after the backup, when this user was removed.
    let former =
        json!({"auth": {"users": [{"name": "bob", "roles": ["old"]}], "roles": [{"name": "old"}]}});
    scene.apply(CLUSTER, "q", with(secure.clone(), &former));
    let restored = with(secure, &restore_from(json!({"backupName": "one"})));
    scene.apply(CLUSTER, "new", with(restored, &json!({"replicas": 3})));
    scene.until(CLUSTER, "new", "there is no QuorateBackup one");
    let old_id = scene.cluster.until_ready(1, STEP)["status"]["clusterID"].clone();
    let old = etcdctl(&scene, "q-0");
    until_contains("true", || old.ok(&["auth", "status"]));
    old.ok(&["put", "a", "saved"]);
    old.ok(&["user", "add", "alice:password"]);

    scene.apply(BACKUP, "one", json!({"store": {"s3": {"caSecretName": "s3"}}}));
    let status = scene.until(BACKUP, "one", "BackupCompleted");
    let snapshot = &status["snapshot"];
    assert_eq!(snapshot["uri"], format!("s3://{BUCKET}/{}", text(&snapshot["key"])));
    assert_eq!(
        snapshot["sizeBytes"],
        scene.s3.file(text(&snapshot["key"])).metadata().unwrap().len()
    );
    assert_eq!(status["source"]["clusterID"], old_id);
    assert_eq!(snapshot["verification"], "PageChecksums");
    scene.until_gone("pods", "one-save");

    scene.apply(CLUSTER, "open", restore_from(json!({"backupName": "one"})));
    let refused = scene.until(CLUSTER, "open", "auth is enabled in the snapshot");
    assert_eq!(refused["clusterID"], Value::Null);

    scene.cluster.name = "new".to_owned();
    assert_ne!(scene.cluster.until_ready(3, 3 * STEP)["status"]["clusterID"], old_id);
    let new = etcdctl(&scene, "new-2");
    assert_contains(&new.ok(&["get", "a"]), "saved");
    let users = new.ok(&["user", "list"]);
    assert!(users.contains("alice") && !users.contains("bob"), "{users}");
    assert!(!new.ok(&["role", "list"]).contains("old"));
    let reported = &scene.status(CLUSTER, "new")["auth"]["restoredUsers"];
    assert_eq!(*reported, json!(["alice"]));
    scene.until_warning(CLUSTER, "UsersRestored");
    let first = scene.cluster.kubectl(&["get", "pod", "new-0", "--output=json"]);
    assert!(!first.contains("AWS_"), "{first}");
    scene.cluster.patch(&restore_from(Value::Null));
    scene.operator.assert_permissions_suffice();
}

#[test]
fn a_slow_backup_survives_the_loss_of_its_pod_and_of_its_cluster() {
    let Some(scene) = Scene::new("backup-slow", "http") else {
        return;
    };
    scene.apply(BACKUP, "early", json!({"timeout": "1s"}));
    scene.until(BACKUP, "early", "timeout of 1s: there is no QuorateCluster q");
    scene.until_warning(BACKUP, "BackupFailed");
    scene.start().fill(3);
    scene.s3.inject(Fault::Stall);
    scene.apply(BACKUP, "slow", json!({"deletionPolicy": "Delete"}));
    scene.apply(BACKUP, "stuck", json!({"store": {"encryptionSecretName": "absent"}}));
    scene.until(BACKUP, "slow", "uploading the snapshot: 100%");
    scene.until(BACKUP, "stuck", "absent");
    scene.cluster.kubectl(&["delete", "pod", "slow-save"]);
    let log = || scene.cluster.world().kubelet.log(&scene.cluster.ns.name, "slow-save");
    until_contains("2", || log().matches("uploading").count());
    // The status of the Pod may lag behind its log, and only a running Pod outlives its cluster.
    let running = "--for=jsonpath={.status.phase}=Running";
    scene.cluster.kubectl(&["wait", running, "--timeout=60s", "pod/slow-save"]);

    scene.cluster.kubectl(&["delete", "qc", "q"]);
    scene.until(BACKUP, "stuck", "was deleted or recovered during the backup");
    scene.s3.inject(Fault::None);
    let snapshot = &scene.until(BACKUP, "slow", "BackupCompleted")["snapshot"];

    scene.s3.inject(Fault::Skew);
    scene.cluster.kubectl(&["delete", "qb", "slow", "--wait=false"]);
    scene.until_warning(BACKUP, "DeletionFailed");
    // The upload of the first Pod may have arrived too, but it has no manifest.
    assert_eq!(scene.s3.files(".json").len(), 1);
    assert!(scene.s3.file(text(&snapshot["key"])).exists());
    scene.s3.inject(Fault::None);
    scene.cluster.kubectl(&["delete", "pod", "slow-delete"]);
    scene.until_gone("quoratebackups", "slow");
    assert!(scene.s3.files("snapshots").is_empty());
    scene.operator.assert_permissions_suffice();
}

#[test]
fn a_slow_restore_shows_its_progress_and_delays_the_deletion_of_its_snapshot() {
    let Some(scene) = Scene::new("restore-slow", "http") else {
        return;
    };
    let data = scene.start();
    data.fill(3);
    scene.apply(BACKUP, "one", json!({"deletionPolicy": "Delete"}));
    let snapshot = &scene.until(BACKUP, "one", "BackupCompleted")["snapshot"];
    let store = &scene.cluster.list("quoratebackups")[0]["spec"]["store"];
    scene.s3.inject(Fault::StallDownloads);
    let by_key = json!({"store": store, "key": snapshot["key"], "sha256": snapshot["sha256"]});
    scene.apply(CLUSTER, "new", restore_from(by_key));
    scene.until(CLUSTER, "new", "new-0");
    scene.cluster.kubectl(&["delete", "qb", "one", "--wait=false"]);
    assert_contains(&scene.until(CLUSTER, "new", "restoring the backup: ").to_string(), "%");
    assert_eq!(scene.s3.files("snapshots").len(), 2);
    scene.apply(CLUSTER, "named", restore_from(json!({"backupName": "one"})));
    until_contains("named-0", || json!(names(&scene.cluster.list("pods"))));

    scene.s3.inject(Fault::None);
    scene.until_gone("quoratebackups", "one");
    for name in ["new", "named"] {
        let restored = scene.restored(name);
        assert!(restored.all().eq(data.all()));
    }
    until_contains(r#""reason":"Restored""#, || json!(scene.cluster.list("events")));
}

#[test]
fn a_schedule_reports_failures_and_gaps_and_recovers() {
    let Some(scene) = Scene::new("schedule", "http") else {
        return;
    };
    let kubelet = &scene.cluster.world().kubelet;
    let namespace = &scene.cluster.ns.name;
    scene.apply(SCHEDULE, "s", json!({"store": {"s3": {"bucket": "other"}}}));
    let data = scene.start();
    scene.until(SCHEDULE, "s", "create the bucket");
    scene.until_warning(SCHEDULE, "BackupFailed");
    assert_contains(&scene.operator.metrics(), r#"schedule="s",reason="BackupFailed"} 1"#);

    let archive = json!({"enabled": true, "intervalSeconds": 1});
    scene.apply(SCHEDULE, "s", json!({"archive": archive, "retention": {"count": 1}}));
    let first = scene.until(SCHEDULE, "s", "BackupCompleted")["lastSuccessfulBackup"].clone();
    assert!(!scene.operator.metrics().contains("backup_schedule_failing{"));
    assert_contains(&scene.operator.metrics(), "backup_archive_lag_seconds{");
    if world_with_prometheus("the dashboard's panels for backups").is_some() {
        let prometheus = Prometheus::start(&scene.cluster, &scene.operator);
        assert_panels_have_data(&prometheus, namespace, |title| title.starts_with("Backup"));
    }

    scene.s3.inject(Fault::Skew);
    scene.until(SCHEDULE, "s", "synchronize the clocks");
    scene.until_warning(SCHEDULE, "ArchiveBehind");
    data.put("a", "1");
    scene.cluster.etcdctl().ok(&["compact", &data.put("a", "2").to_string()]);
    scene.s3.inject(Fault::None);
    scene.until_warning(SCHEDULE, "ArchiveGap");
    let status = scene.until(SCHEDULE, "s", "verified revision 3");
    assert_eq!(status["archive"]["lastGap"], json!({"firstRevision": 2, "lastRevision": 3}));
    scene.until_gone("quoratebackups", text(&first));
    assert_eq!(scene.s3.files("snapshots").len(), 2, "{}", kubelet.log(namespace, "s-archive"));

    // A new archiver checks the store at once, for backups that are some seconds old.
    let mut last = text(&status["lastSuccessfulBackup"]).to_owned();
    for lost in if whole() { &[".db.gz", ".json", ""][..] } else { &[".db.gz"] } {
        let old = json!([{"op": "replace", "path": "/status/conditions/0/lastTransitionTime",
            "value": "2020-01-01T00:00:00Z"}]);
        let patch = format!("--patch={old}");
        scene.cluster.kubectl(&[
            "patch",
            "qb",
            &last,
            "--subresource=status",
            "--type=json",
            &patch,
        ]);
        for file in scene.s3.files(lost) {
            match *lost {
                ".db.gz" => std::fs::write(file, "truncated").unwrap(),
                _ => std::fs::remove_file(file).unwrap(),
            }
        }
        scene.cluster.kubectl(&["delete", "pod", "s-archive"]);
        scene.until_warning(SCHEDULE, "SnapshotLost");
        scene.until_gone("quoratebackups", &last);
        last =
            text(&scene.until(SCHEDULE, "s", "BackupCompleted")["lastSuccessfulBackup"]).to_owned();
    }

    scene.apply(SCHEDULE, "s", json!({"archive": archive, "suspend": true}));
    scene.until_gone("pods", "s-archive");
    scene.cluster.kubectl(&["delete", "qbs", "s"]);
    until_contains("false", || scene.operator.metrics().contains("schedule=\"s\""));
    scene.operator.assert_permissions_suffice();

    // The deletion of the namespace neither hangs nor deletes a snapshot.
    scene.cluster.kubectl(&[
        "patch",
        "qb",
        &last,
        "--type=merge",
        r#"--patch={"spec":{"deletionPolicy":"Delete"}}"#,
    ]);
    until_contains("quorate.dev/backup", || json!(scene.cluster.list("quoratebackups")));
    scene.cluster.kubectl(&["delete", "namespace", namespace, "--wait=false"]);
    scene.until_gone("quoratebackups", &last);
    assert_eq!(scene.s3.files("snapshots").len(), 2);
}

/// Each operator makes one change and does not get the response.
#[test]
fn the_operator_is_killed_after_each_change_of_a_schedule_and_a_restore() {
    let Some(mut scene) = Scene::new("backup-crash", "http") else {
        return;
    };
    let data = scene.start();
    data.put("a", "1");
    scene.operator.kill();
    let world = scene.cluster.world();
    let options =
        |changes| Options { cut: Some(Cut::After(changes)), ..Options::of(&scene.cluster.ns.name) };
    let crash_until = |is_done: &dyn Fn() -> bool| {
        let mut operator = Operator::start(world, &options(1));
        eventually("the end of the crashes", 3 * STEP, || {
            if world.wait(operator.proxy.wait_closed(Duration::from_millis(200))) {
                // Every new operator writes the status of the member and the lag of the archive,
                // perhaps before anything else. These alone must not use up its changes.
                let seen = operator.proxy.seen();
                let was_written = |path: &&str| {
                    seen.iter().any(|request| {
                        request.method == http::Method::PUT && request.path.ends_with(path)
                    })
                };
                let routine = ["/q-0/status", "/s/status"].into_iter().filter(was_written);
                operator = Operator::start(world, &options(1 + routine.count()));
            }
            is_done()
                .then_some(())
                .ok_or_else(|| json!(scene.cluster.list("quoratebackups")).to_string())
        });
    };
    // A new prefix causes a backup, and the retention then deletes the first one.
    for prefix in ["first", "second"] {
        scene.apply(
            SCHEDULE,
            "s",
            json!({"store": {"prefix": prefix}, "retention": {"count": 1},
                "archive": {"enabled": true, "intervalSeconds": 2}}),
        );
        crash_until(&|| {
            let backups = scene.cluster.list("quoratebackups");
            let new = backups.iter().filter(|backup| backup["spec"]["store"]["prefix"] == prefix);
            assert!(new.count() <= 1, "{backups:?}");
            matches!(&backups[..], [only] if text(&only["status"]["snapshot"]["key"]).starts_with(prefix))
                && names(&scene.cluster.list("pods")) == ["q-0", "s-archive"]
        });
        assert_eq!(scene.s3.files("snapshots").len(), 2);
        // The abandoned archive is deleted with its last snapshot.
        assert_eq!(scene.s3.files("head.json").len(), 1);
    }
    if whole() {
        let backup = names(&scene.cluster.list("quoratebackups")).remove(0);
        let revision = data.put("b", "2");
        crash_until(&|| scene.status(SCHEDULE, "s")["archive"]["revision"] == revision);
        scene.apply(CLUSTER, "new", restore_from(json!({"backupName": backup, "latest": true})));
        crash_until(&|| scene.status(CLUSTER, "new")["clusterID"].is_string());
        assert_eq!(scene.status(CLUSTER, "new")["restored"]["revision"], revision);
        let restored = Data::of(&format!("{}:2379", scene.cluster.address("new-0")));
        assert!(restored.all().eq(data.all()));
    }
}

#[test]
fn a_schedule_does_not_overlap_itself() {
    let Some(scene) = Scene::new("overlap", "http") else {
        return;
    };
    scene.start().fill(3);
    scene.s3.inject(Fault::Stall);
    scene.apply(SCHEDULE, "s", json!({"schedule": if whole() { "* * * * *" } else { RARELY }}));
    scene.until(SCHEDULE, "s", "uploading");
    let count = || scene.cluster.list("quoratebackups").len();
    // The long form waits for the clock.
    if !whole() {
        let long_ago = "quorate.dev/scheduled-at=2020-01-01T00:00:00Z";
        scene.cluster.kubectl(&["annotate", "--overwrite", "qb", "--all", long_ago]);
    }
    until_contains("true", || {
        let next: Timestamp =
            text(&scene.status(SCHEDULE, "s")["nextScheduleTime"]).parse().unwrap();
        Timestamp::now().duration_since(next).as_secs() > 2
    });
    assert_eq!(count(), 1);
    scene.s3.inject(Fault::None);
    until_contains("4", || scene.s3.files("snapshots").len());
    assert_eq!(count(), 2);
    if !whole() {
        scene.until_warning(SCHEDULE, "BackupOverdue");
    }
}

#[test]
fn invalid_backups_and_schedules_are_rejected() {
    let Some(scene) = Scene::new("backup-rules", "http") else {
        return;
    };
    scene.apply(BACKUP, "a", json!({}));
    let long = "a".repeat(129);
    for (kind, name, change, expected) in [
        (BACKUP, "a", json!({"clusterName": "other"}), "cannot be changed"),
        (BACKUP, "a", json!({"store": {"prefix": "other"}}), "cannot be changed"),
        (BACKUP, "b", json!({"store": {"s3": null}}), "set either"),
        (BACKUP, "b", json!({"store": {"prefix": "a/../b"}}), "store.prefix"),
        (BACKUP, &long, json!({}), "at most 128"),
        (SCHEDULE, &long[..64], json!({}), "at most 63"),
        (SCHEDULE, "b", json!({"store": {"volume": {"claimName": "c"}}}), "set either"),
        (SCHEDULE, "b", json!({"schedule": "daily"}), "spec.schedule"),
        (SCHEDULE, "b", json!({"retention": {"count": 0}}), "retention.count"),
    ] {
        assert_contains(&scene.try_apply(kind, name, &change).expect_err(expected), expected);
    }
    scene.apply(SCHEDULE, "s", json!({"timeZone": "Mars/Olympus"}));
    scene.until_warning(SCHEDULE, "InvalidSchedule");
}
