//! The long suite `clouds`: backups to Azure's emulator, large ones, stores with limits, and the
//! operator with both clouds. Each test runs in a namespace whose only network is loopback.

mod azurite;

use serde_json::{Value, json};
use testkit::{eventually, pages};

use self::azurite::{Azurite, CLIENT_ID, POD_TOKEN, STORE, TENANT_ID, account_key, sas_token};
use crate::backup::assert_contains;
use crate::backup::clouds::gcs::{self, Gcs};
use crate::backup::clouds::isolate;
use crate::backup::clouds::server::{Server, Throttling, response};
use crate::backup::data::Data;
use crate::backup::tool::{Tool, text};
use crate::cluster::{Cluster, STEP, spec};
use crate::crds::with;
use crate::operator::{Operator, Options};
use crate::world::world;

const ACCOUNT_KEY: &str = "AZURE_STORAGE_ACCOUNT_KEY";
const SAS_TOKEN: &str = "AZURE_STORAGE_SAS_TOKEN";

/// The permissions that the page names.
const PERMISSIONS: &str = "rwdl";
const HOUR_S: i64 = 3600;

fn start(test: &str, scheme: &str) -> Option<(Tool, Azurite)> {
    let mut tool = Tool::start_isolated(test)?;
    let azurite = Azurite::start(test, scheme)?;
    tool.use_store(STORE, &azurite.url);
    tool.flags.push(format!("--store-ca-file={}", azurite.authority.cert()));
    tool.variables = vec![(SAS_TOKEN, sas_token(PERMISSIONS, HOUR_S))];
    Some((tool, azurite))
}

#[test]
fn azure_accepts_an_account_key() {
    let Some((mut tool, azurite)) = start("azure_accepts_an_account_key", "http") else {
        return;
    };
    tool.variables = vec![(ACCOUNT_KEY, account_key() + "\n")];
    let manifest = tool.assert_all_commands_work();

    let flags = tool.flags.clone();
    for (flag, expected) in [
        ("--store=az://shop/other".to_owned(), "create the container"),
        ("--store=az://backups".to_owned(), "az://ACCOUNT/CONTAINER"),
        (
            format!("--store-endpoint={}/backups?sig=a", azurite.url),
            "without a query, a user or a token",
        ),
    ] {
        tool.flags = [&flags[..], &[flag]].concat();
        tool.assert_all_commands_fail(&manifest, expected);
    }
    tool.flags = flags;
    tool.variables = vec![(ACCOUNT_KEY, "b3RoZXI=".to_owned())];
    tool.assert_all_commands_fail(&manifest, "check store.azure.account, the credentials");
}

#[test]
fn azure_accepts_identities() {
    let Some((mut tool, _azurite)) = start("azure_accepts_identities", "https") else {
        return;
    };
    let service = azurite::token_service();
    let token_file = tool.s3.dir().join("token");
    std::fs::write(&token_file, POD_TOKEN).unwrap();
    let workload = |client_id: &str| {
        vec![
            ("AZURE_CLIENT_ID", client_id.to_owned()),
            ("AZURE_TENANT_ID", TENANT_ID.to_owned()),
            ("AZURE_FEDERATED_TOKEN_FILE", token_file.display().to_string()),
            ("AZURE_AUTHORITY_HOST", format!("http://{}/", service.address())),
        ]
    };
    tool.variables = workload(CLIENT_ID);
    let manifest = tool.assert_all_commands_work();
    // The webhook sets an empty ID for a ServiceAccount without the annotation.
    tool.variables = workload("");
    tool.assert_all_commands_fail(&manifest, "has no AZURE_CLIENT_ID");
    tool.variables = workload("other");
    tool.assert_all_commands_fail(&manifest, "AADSTS70021\"}; Microsoft Entra ID issued no token");
    // A token is preferred to an identity.
    tool.variables.push((SAS_TOKEN, sas_token(PERMISSIONS, HOUR_S)));
    assert_eq!(tool.lost(&[&manifest]), Ok(json!([])));

    let managed =
        |path| vec![("AZURE_MSI_ENDPOINT", format!("http://{}{path}", service.address()))];
    tool.variables = managed("/metadata");
    tool.assert_same_data(&tool.restore(&manifest, &[]));
    tool.variables = managed("/without-identity");
    tool.assert_all_commands_fail(&manifest, "store.azure.credentialsSecretName, or a workload");
}

#[test]
fn an_expired_sas_token_is_named_and_no_revision_is_lost() {
    let Some((mut tool, _azurite)) = start("an_expired_sas_token", "http") else {
        return;
    };
    let manifest = tool.assert_all_commands_work();
    tool.variables = vec![(SAS_TOKEN, sas_token(PERMISSIONS, 5))];
    let archiver = tool.archiver();
    tool.until_logged("the SAS token expired at 2");
    tool.data.put("c", "after the end of the token");
    tool.assert_all_commands_fail(&manifest, "; renew AZURE_STORAGE_SAS_TOKEN");
    drop(archiver);

    tool.variables = vec![(SAS_TOKEN, sas_token("rl", HOUR_S))];
    for error in [tool.save("three").unwrap_err(), tool.delete("two").unwrap_err()] {
        assert_contains(&error, "the permissions read, write, delete and list");
    }

    tool.variables = vec![(SAS_TOKEN, sas_token(PERMISSIONS, HOUR_S))];
    let archiver = tool.archiver();
    tool.archive_a_write(&manifest);
    drop(archiver);
    tool.assert_same_data(&tool.restore(&manifest, &["--latest"]));

    // The error page of a proxy repeats the URL.
    let proxy = Server::start(|request| response(400, &[], request.target.as_bytes()));
    tool.use_store(STORE, &format!("http://{}", proxy.address()));
    let error = tool.save("three").unwrap_err();
    let (_, signature) = tool.variables[0].1.split_once("sig=").unwrap();
    assert!(error.contains("sig=REDACTED") && !error.contains(signature), "{error}");
}

#[test]
fn azure_may_throttle_and_return_pages_of_one_entry() {
    let Some((mut tool, azurite)) = start("azure_may_throttle", "http") else {
        return;
    };
    tool.use_store(STORE, &azurite.limited(Throttling::OneIn(7), Throttling::OneIn(2)));
    let manifest = tool.assert_all_commands_work();

    let mut limit = |requests, deletions| {
        tool.use_store(STORE, &azurite.limited(requests, deletions));
        tool.flags.push("--store-retries=1".to_owned());
        tool.delete("two").unwrap_err()
    };
    let expected = "the store throttles requests";
    assert_contains(&limit(Throttling::None, Throttling::OneIn(1)), expected);
    assert_contains(
        &limit(Throttling::OneIn(1), Throttling::None),
        "The server is busy; the store",
    );
    tool.assert_all_commands_fail(&manifest, expected);
    tool.use_store(STORE, &azurite.url);
    assert_eq!(tool.lost(&[&manifest]), Ok(json!([])));
}

#[test]
fn a_bucket_may_throttle_and_return_pages_of_one_entry() {
    let Some(mut tool) = Tool::start_isolated("a_bucket_may_throttle") else {
        return;
    };
    for url in ["gs://backups", "s3://backups"] {
        let gcs = Gcs::start();
        tool.use_gcs(&gcs);
        tool.use_store(url, &gcs.url());
        gcs.limit(1, Throttling::OneIn(7));
        let manifest = tool.assert_all_commands_work();
        gcs.limit(1, Throttling::OneIn(1));
        tool.flags.push("--store-retries=1".to_owned());
        tool.assert_all_commands_fail(&manifest, "the store throttles requests");
        gcs.limit(1, Throttling::None);
        assert_eq!(tool.lost(&[&manifest]), Ok(json!([])));
    }
}

#[test]
fn a_large_snapshot_is_uploaded_in_parts() {
    let Some((mut tool, _azurite)) = start("a_large_snapshot", "http") else {
        return;
    };
    tool.data.fill(17);
    let assert_restored = |tool: &Tool| {
        let manifest = tool.save("large").unwrap();
        assert!(manifest["sizeBytes"].as_u64() > Some(8 << 20));
        tool.assert_same_data(&tool.restore(&manifest, &[]));
    };
    assert_restored(&tool);
    let gcs = Gcs::start();
    tool.use_gcs(&gcs);
    assert_restored(&tool);
    // The response to the completion is lost.
    gcs.limit(1000, Throttling::OneIn(7));
    assert_restored(&tool);
}

#[test]
fn the_operator_uses_the_stores_of_the_page() {
    let Some(world) = isolate().then(|| world("the_operator_uses_the_stores")).flatten() else {
        return;
    };
    let Some(azurite) = Azurite::start("the_operator_uses_the_stores", "https") else {
        return;
    };
    let gcs = Gcs::start();
    let cluster = Cluster::create(world, "clouds", &spec(1));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let apply = |kind: &str, name: &str, spec: Value| {
        let object = json!({"apiVersion": "quorate.dev/v1alpha1", "kind": kind,
            "metadata": {"name": name, "namespace": cluster.ns.name}, "spec": spec});
        world.apply(&object).unwrap();
    };
    let until = |plural: &str, name: &str, part: &str| {
        eventually(part, 3 * STEP, || {
            let mut all = cluster.list(plural).into_iter();
            let object = all.find(|object| object["metadata"]["name"] == name);
            let status = object.unwrap_or_default()["status"].clone();
            if status.to_string().contains(part) { Ok(status) } else { Err(status.to_string()) }
        })
    };
    let set_secret = |name: &str, entries: Value| {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "stringData": entries,
            "metadata": {"name": name, "namespace": cluster.ns.name}});
        world.apply(&secret).unwrap();
    };
    let store = |kind: &str, change: Value| {
        let mut blocks = pages::blocks_of("kubernetes/backup-stores.md", "yaml").into_iter();
        let block = blocks.find(|block| block.text.starts_with(kind)).unwrap();
        with(serde_yaml::from_str(&block.text).unwrap(), &json!({kind: change}))
    };
    let on_azure = store("azure", json!({"endpoint": azurite.url, "caSecretName": "ca"}));
    let on_gcs = store("gcs", json!({"endpoint": gcs.url()}));
    set_secret("ca", json!({"ca.crt": std::fs::read_to_string(azurite.authority.cert()).unwrap()}));
    set_secret("gcs", json!({"key.json": gcs::key(gcs::WRITER)}));
    set_secret("azure", json!({SAS_TOKEN: sas_token(PERMISSIONS, -HOUR_S)}));
    cluster.until_ready(1, STEP);
    let data_of = |name: &str| Data::of(&format!("{}:2379", cluster.address(&format!("{name}-0"))));
    let data = data_of("q");

    apply("QuorateBackup", "expired", json!({"clusterName": "q", "store": on_azure}));
    until("quoratebackups", "expired", "the SAS token expired at");
    set_secret("azure", json!({SAS_TOKEN: sas_token(PERMISSIONS, HOUR_S)}));

    for (name, store, url) in [("azure", on_azure, STORE), ("gcs", on_gcs, "gs://backups")] {
        let schedule = json!({"clusterName": "q", "store": store, "schedule": "7 4 29 1 *",
            "retention": {"count": 1}, "archive": {"enabled": true, "intervalSeconds": 1}});
        apply("QuorateBackupSchedule", name, schedule);
        let status = until("quoratebackupschedules", name, "BackupCompleted");
        let first = text(&status["lastSuccessfulBackup"]).to_owned();
        let status = until("quoratebackups", &first, "BackupCompleted");
        assert_contains(text(&status["snapshot"]["uri"]), &format!("{url}/{}/q/", cluster.ns.name));

        let revision = data.put(name, "archived");
        until("quoratebackupschedules", name, &format!("\"revision\":{revision},"));
        let from = json!({"bootstrap": {"restoreFrom": {"backupName": first, "latest": true}}});
        apply("QuorateCluster", name, with(spec(1), &from));
        cluster.kubectl(&["wait", "--for=condition=Ready", "--timeout=3m", &format!("qc/{name}")]);
        assert!(data_of(name).all().eq(data.all()), "{name}");

        // The retention checks the store, and deletes the first backup.
        let second = json!({"apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateBackup",
            "metadata": {"name": format!("second-{name}"), "namespace": cluster.ns.name,
                "labels": {crd::SCHEDULE_LABEL: name}},
            "spec": {"clusterName": "q", "store": store}});
        world.apply(&second).unwrap();
        cluster.kubectl(&["wait", "--for=delete", "--timeout=3m", &format!("qb/{first}")]);
    }
    operator.assert_permissions_suffice();
}
