//! Stores that lose snapshots, objects that lose their status, and values as people write them.

use serde_json::{Value, json};

use super::{BACKUP, CLUSTER, SCHEDULE, Scene, restore_from, until_contains};
use crate::backup::assert_contains;
use crate::backup::tool::text;
use crate::cluster::names;
use crate::namespaces::hibernate;
use crate::plugin::User;

impl Scene {
    fn backups(&self) -> Vec<String> {
        names(&self.cluster.list("quoratebackups"))
    }

    /// Adds a backup to the schedule `s`, and returns its status.
    fn add_backup(&self, name: &str) -> Value {
        let spec = &self.cluster.list("quoratebackupschedules")[0]["spec"];
        self.create(&json!({
            "apiVersion": "quorate.dev/v1alpha1", "kind": BACKUP,
            "metadata": {"name": name, "namespace": self.cluster.ns.name, "labels": {crd::SCHEDULE_LABEL: "s"}},
            "spec": {"clusterName": "q", "store": spec["store"]},
        }));
        self.until(BACKUP, name, "BackupCompleted")
    }

    fn create(&self, object: &Value) {
        self.cluster.world().apply(object).expect("it is valid");
    }

    fn lose(&self, status: &Value) {
        std::fs::remove_file(self.s3.file(text(&status["snapshot"]["key"]))).unwrap();
    }

    fn warnings(&self, kind: &str) -> Vec<Value> {
        let mut events = self.cluster.list("events");
        events.retain(|event| event["regarding"]["kind"] == kind && event["type"] == "Warning");
        events
    }
}

#[test]
fn the_retention_keeps_the_last_good_backup_if_a_newer_one_is_lost() {
    let Some(scene) = Scene::new("retention-lost", "http") else {
        return;
    };
    scene.start();
    scene.apply(SCHEDULE, "s", json!({"retention": {"count": 2}}));
    let good = scene.until(SCHEDULE, "s", "lastCheck")["lastSuccessfulBackup"].clone();
    let good = text(&good);
    scene.lose(&scene.add_backup("t-lost"));
    // This would expire the first one.
    let newest = scene.add_backup("u-newest");
    until_contains("u-newest", || {
        let is_kept = scene.backups().iter().any(|name| name == good);
        assert!(is_kept, "the retention has counted the lost backup");
        scene.status(SCHEDULE, "s")["lastCheck"].clone()
    });
    scene.until(BACKUP, "t-lost", "SnapshotLost");

    hibernate(&scene.cluster);
    scene.until(SCHEDULE, "s", "QuorateCluster q is hibernated");
    assert_eq!(scene.warnings(SCHEDULE), [] as [Value; 0]);
    scene.lose(&newest);
    scene.apply(SCHEDULE, "s", json!({"retention": {"maxAge": "1s"}}));
    let status = scene.until(SCHEDULE, "s", "SnapshotLost");
    assert_eq!(status["lastSuccessfulBackup"], good);
    assert_eq!(scene.backups(), [good, "t-lost", "u-newest"]);
    assert_eq!(scene.s3.files(".db.gz").len(), 1);

    scene.cluster.scale(1);
    for name in [good, "t-lost", "u-newest"] {
        scene.until_gone("quoratebackups", name);
    }
    scene.until(SCHEDULE, "s", "BackupCompleted");
    assert_eq!(scene.s3.files("snapshots").len(), 2);
    scene.operator.assert_permissions_suffice();
}

#[test]
fn a_backup_that_returns_without_its_status_takes_over_its_snapshot() {
    let Some(scene) = Scene::new("backup-returns", "http") else {
        return;
    };
    let data = scene.start();
    scene.apply(BACKUP, "one", json!({"store": {"prefix": "/etcd/"}}));
    let saved = scene.until(BACKUP, "one", "BackupCompleted");
    assert!(text(&saved["snapshot"]["key"]).starts_with("etcd/backup-returns"));
    let mut copy = scene.cluster.list("quoratebackups").remove(0);
    copy.as_object_mut().unwrap().remove("status");
    let metadata = copy["metadata"].as_object_mut().unwrap();
    metadata.retain(|field, _| ["name", "namespace", "annotations"].contains(&field.as_str()));
    copy["spec"]["deletionPolicy"] = json!("Delete");
    scene.cluster.kubectl(&["delete", "qb", "one"]);
    data.put("later", "1");

    scene.create(&copy);
    let status = scene.until(BACKUP, "one", "BackupCompleted");
    assert_eq!(status["snapshot"], saved["snapshot"]);
    assert_eq!(status["source"], saved["source"]);
    scene.cluster.kubectl(&["delete", "qb", "one", "--timeout=120s"]);
    assert!(scene.s3.files("snapshots").is_empty());

    scene.create(&copy);
    let failed = scene.until(BACKUP, "one", "BackupFailed").to_string();
    assert_contains(&failed, text(&saved["snapshot"]["uri"]));
    assert!(scene.s3.files("snapshots").is_empty());
    scene.operator.assert_permissions_suffice();
}

#[test]
fn a_point_that_cannot_be_restored_is_refused_with_the_range() {
    let Some(scene) = Scene::new("restore-range", "http") else {
        return;
    };
    scene.start();
    let archive = json!({"enabled": true, "intervalSeconds": 1});
    scene.apply(SCHEDULE, "s", json!({"archive": archive}));
    let backup = scene.until(SCHEDULE, "s", "BackupCompleted")["lastSuccessfulBackup"].clone();
    let range = format!("can be restored: from {} at 2", text(&backup));
    let user = User::of(scene.cluster.world(), &scene.cluster.ns.name);
    let cases = [
        ("early", "time", json!("2020-01-01T00:00:00Z"), "is before the"),
        ("late", "time", json!("2999-01-01T00:00:00Z"), "in the future"),
        ("high", "revision", json!(1000), "revision 1000"),
    ];
    for (name, field, value, _) in &cases {
        scene.apply(CLUSTER, name, restore_from(json!({"backupName": backup, *field: value})));
    }
    for (name, field, value, cause) in cases {
        let flag = format!("--{field}={}", value.to_string().trim_matches('"'));
        let error =
            user.expect_error(&["quorate", "restore", "new", "--from=q", "--dry-run", &flag]);
        for message in [error, scene.until(CLUSTER, name, &range).to_string()] {
            assert_contains(&message, &range);
            assert_contains(&message, cause);
        }
    }
    let mut pods = names(&scene.cluster.list("pods"));
    pods.retain(|name| name.ends_with("-0"));
    assert_eq!(pods, ["q-0"]);

    // The archiver stops with the members, and its start causes no Warning.
    hibernate(&scene.cluster);
    scene.until(SCHEDULE, "s", "QuorateCluster q is hibernated");
    scene.until_gone("pods", "s-archive");
    let before = scene.warnings(SCHEDULE);
    scene.cluster.scale(1);
    scene.until(SCHEDULE, "s", "BackupCompleted");
    assert_eq!(scene.warnings(SCHEDULE), before);
    scene.operator.assert_permissions_suffice();
}

#[test]
fn a_value_is_accepted_or_rejected_with_an_example() {
    let Some(mut scene) = Scene::new("backup-forms", "http") else {
        return;
    };
    let lord_howe = json!({"schedule": "0 3 4 4 *", "timeZone": "Australia/Lord_Howe"});
    scene.apply(SCHEDULE, "half-hour", lord_howe);
    scene.until(SCHEDULE, "half-hour", "-04-03T16:");

    // No Pod must reach these endpoints.
    scene.operator.kill();
    let s3 = |field: &str, value: &str| json!({"store": {"s3": {field: value}}});
    for change in [
        json!({"retention": {"maxAge": "30d"}, "timeout": "1d12h", "schedule": "@midnight"}),
        json!({"retention": {"maxAge": "2w"}, "schedule": " 0  3 ? * MON\n", "timeZone": "+02:00"}),
        json!({"store": {"prefix": "/etcd"}, "schedule": "@Yearly"}),
        json!({"store": {"prefix": "/"}}),
        s3("endpoint", "localhost:9000"),
        s3("endpoint", "[::1]:9000/s3"),
    ] {
        scene.apply(SCHEDULE, "s", change);
    }
    for (change, example) in [
        (json!({"schedule": "0 0 3 * * *"}), "leave out seconds"),
        (json!({"schedule": "CRON_TZ=UTC 0 3 * * *"}), "into timeZone"),
        (json!({"schedule": "@every 6h"}), "such as \"0 3 * * *\""),
        (json!({"timeZone": "New York"}), "America/New_York"),
        (json!({"retention": {"maxAge": "1 month"}}), "such as 30d"),
        (json!({"timeout": "1.5h"}), "1h30m"),
        (json!({"clusterName": "shop/orders"}), "such as orders"),
        (json!({"store": {"prefix": "a//b"}}), "production/etcd"),
        (json!({"store": {"prefix": "/.."}}), "production/etcd"),
        (s3("bucket", "s3://backups"), "leave out s3://"),
        (s3("endpoint", "s3://backups"), "such as https://"),
        (s3("region", "EU (Frankfurt)"), "eu-central-1"),
    ] {
        let error = scene.try_apply(SCHEDULE, "s", &change).expect_err(example);
        assert!(error.contains(example) && !error.contains("a-z"), "{error}");
    }
    let by_key = json!({"store": {"volume": {"claimName": "c"}}, "key": "k",
        "sha256": format!("{}  etcd.db", "0".repeat(64))});
    let error = scene.try_apply(CLUSTER, "c", &restore_from(by_key));
    assert_contains(&error.unwrap_err(), "without the name of the file");

    // kstatus takes an object without this field as done.
    scene.apply(BACKUP, "new", json!({}));
    for (kind, name) in [(BACKUP, "new"), (SCHEDULE, "s")] {
        assert_eq!(scene.status(kind, name)["observedGeneration"], 0);
    }
}
