//! `quorate-backup save` and `restore`, with faults of the store and damaged snapshots.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use testkit::pki::Request;
use testkit::{Kind, Member, eventually, report_skipped_test};

use super::assert_contains;
use super::data::put;
use super::s3::{BUCKET, CREDENTIALS, DOMAIN, Fault};
use super::tool::{Tool, outcome, spawn, text};
use crate::cluster::STEP;
use crate::control::{Control, program, run};
use crate::world::workspace;

fn header(member: &Member) -> Value {
    member.etcdctl().json(&["get", "a"])["header"].clone()
}

/// Puts an object into the bucket. Returns its key and its correct checksum.
fn stored(tool: &Tool, bytes: &[u8]) -> Value {
    let sha256 = hex::encode(Sha256::digest(bytes));
    fs::write(tool.s3.file(&sha256), bytes).expect("the test directory is writable");
    json!({"key": sha256, "sha256": sha256})
}

fn snapshot_of_etcdctl(tool: &Tool) -> Vec<u8> {
    let file = tool.s3.dir().join("snapshot.db").display().to_string();
    tool.cluster.etcdctl().ok(&["snapshot", "save", &file]);
    fs::read(file).expect("etcdctl has written it")
}

#[test]
fn a_restore_keeps_keys_leases_and_users_and_repeats_no_revision() {
    let Some(tool) = Tool::start("a_restore_keeps_keys", Kind::Quorate) else {
        return;
    };
    let old = tool.cluster.etcdctl();
    let lease = tool.lease("900");
    tool.data.put("a", "1");
    let revision = tool.data.write([put("a", "2", 0), put("leased", "3", lease)]);
    old.ok(&["compact", "--physical", &revision.to_string()]);
    let manifest = tool.save("one").unwrap();
    assert_eq!(manifest["revision"], revision);
    assert_eq!(tool.save("one").unwrap(), manifest, "a second run reports the first snapshot");

    let (mut first, mut restore) = tool.prepare(&manifest);
    outcome(&mut restore).unwrap();
    first.start();
    tool.assert_same_data(&first);
    let new = first.etcdctl();
    assert_ne!(header(&first)["cluster_id"], header(&tool.cluster.members[0])["cluster_id"]);
    let lost = tool.data.put("after", "the backup");
    let watch = new.run(&["watch", "a", &format!("--rev={lost}")]);
    assert_contains(&String::from_utf8_lossy(&watch.stderr), "compacted");
    new.ok(&["lease", "revoke", &format!("{lease:x}")]);
    assert_eq!(new.ok(&["get", "leased"]).trim(), "");

    first.kill();
    assert_contains(&outcome(&mut restore).unwrap(), "restored already");
    assert_contains(
        &outcome(restore.arg("--initial-cluster-token=b")).unwrap_err(),
        "another member",
    );
    first.start();
    assert_eq!(new.ok(&["get", "leased"]).trim(), "");
    let second = tool.restore(&manifest, &[]);
    assert!(header(&second)["revision"].as_i64() > header(&first)["revision"].as_i64());

    old.ok(&["user", "add", "root:password"]);
    old.ok(&["auth", "enable"]);
    let file = tool.s3.dir().join("auth.db").display().to_string();
    old.ok(&["--user=root:password", "snapshot", "save", &file]);
    let with_auth = stored(&tool, &fs::read(file).unwrap());
    tool.assert_rejected(&with_auth, &["--reject-auth"], "auth is enabled");
    let third = tool.restore(&with_auth, &["--root-user=admin"]);
    assert!(!third.etcdctl().run(&["get", "a"]).status.success());
    assert_contains(&third.etcdctl().ok(&["--user=root:password", "user", "get", "admin"]), "root");
}

#[test]
fn snapshots_are_exchanged_with_etcd() {
    let Some(tool) = Tool::start("snapshots_are_exchanged_with_etcd", Kind::Etcd) else {
        return;
    };
    tool.data.fill(1);
    tool.assert_same_data(&tool.restore(&stored(&tool, &snapshot_of_etcdctl(&tool)), &[]));

    let manifest = tool.save("one").unwrap();
    let (mut member, mut restore) = tool.prepare(&manifest);
    outcome(&mut restore).unwrap();
    member.kind = Kind::Etcd;
    member.start();
    tool.assert_same_data(&member);

    let file = tool.s3.file(text(&manifest["key"]));
    run(Command::new("gzip").arg("--decompress").arg(&file));
    let mut etcdutl = Command::new(program("etcdutl"));
    run(etcdutl
        .current_dir(tool.s3.dir())
        .args(["snapshot", "restore"])
        .arg(file.with_extension("")));
}

/// The file was saved after `put a 1`, `put a 2`, `put leased 3` with a lease, `put gone 4`, `del gone`,
/// `compact 3`, `user add root:password` and `auth enable`.
#[test]
fn a_snapshot_of_etcd_3_5_is_restored() {
    let Some(tool) = Tool::start("a_snapshot_of_etcd_3_5", Kind::Quorate) else {
        return;
    };
    let snapshot = include_bytes!("../../../testdata/etcd-3.5.21.db");
    let member = tool.restore(&stored(&tool, snapshot), &[]);
    assert!(!member.etcdctl().run(&["get", "a"]).status.success());
    let root = member.etcdctl().flag("--user", "root:password");
    let all = || root.ok(&["get", "", "--prefix"]);
    assert_eq!(all().trim(), "a\n2\nleased\n3");
    root.ok(&["lease", "revoke", "694da2acf0543407"]);
    assert_eq!(all().trim(), "a\n2");
}

#[test]
fn damaged_foreign_and_lost_snapshots_are_rejected() {
    let Some(mut tool) = Tool::start("damaged_snapshots", Kind::Quorate) else {
        return;
    };
    tool.data.put("a", "a value");
    let manifest = tool.save("one").unwrap();
    let file = tool.s3.file(text(&manifest["key"]));
    let packed = fs::read(&file).unwrap();
    let plain = eventually("a storage version", STEP, || {
        let status = tool.cluster.etcdctl().json(&["endpoint", "status"]);
        let has_version = status[0]["Status"]["storageVersion"] == "3.7.0";
        has_version.then(|| snapshot_of_etcdctl(&tool)).ok_or(status.to_string())
    });
    let database = &plain[..plain.len() - 32];
    let replaced = |bytes: &[u8], from: &str, to: &str| {
        let mut changed = bytes.to_vec();
        for at in (0..bytes.len()).filter(|at| bytes[*at..].starts_with(from.as_bytes())) {
            changed[at..at + to.len()].copy_from_slice(to.as_bytes());
        }
        changed
    };
    let sealed = |database: &[u8]| [database, &Sha256::digest(database)[..]].concat();
    let without_checksums = replaced(database, "qck1", "\0\0\0\0");
    for (bytes, expected) in [
        (packed[..packed.len() - 4].to_vec(), "cannot unpack"),
        (database.to_vec(), "truncated or not a snapshot"),
        (Vec::new(), "truncated or not a snapshot"),
        (replaced(&plain, "a value", "b"), "does not match the checksum"),
        (sealed(&replaced(database, "a value", "b")), "is damaged in 1 of its pages"),
        (sealed(&[7; 16384]), "not a valid database"),
        (sealed(&database[..8192]), "not a valid database"),
        (sealed(&replaced(&without_checksums, "3.7.0", "3.9.0")), "storage version 3.9.0"),
        (sealed(&replaced(&without_checksums, "3.7.0", "3.4.0")), "storage version 3.4.0"),
    ] {
        tool.assert_rejected(&stored(&tool, &bytes), &[], expected);
    }

    tool.encrypt_with('a');
    tool.assert_rejected(&manifest, &[], "is not encrypted");
    let encrypted = tool.save("two").unwrap();
    tool.encrypt_with('b');
    tool.assert_rejected(&encrypted, &[], "key is wrong");
    tool.flags.clear();
    tool.assert_rejected(&encrypted, &[], "set the encryption key");

    tool.assert_rejected(&manifest, &["--latest"], "no archive");
    fs::write(&file, plain).unwrap();
    tool.assert_rejected(&manifest, &[], "its SHA-256 is");
    fs::remove_file(&file).unwrap();
    tool.assert_rejected(&manifest, &[], "the store has no object");
}

#[test]
fn faults_of_the_store_are_survived_or_explained() {
    let Some(tool) = Tool::start("faults_of_the_store", Kind::Quorate) else {
        return;
    };
    // Two parts.
    tool.data.fill(18);
    for (fault, expected) in [
        (Fault::CutUploads(u32::MAX), "cannot write d/snapshots/one.ATTEMPT.db.gz"),
        (Fault::Full, "free space"),
        (Fault::Skew, "synchronize the clocks"),
        (Fault::Flip, "the verification failed"),
    ] {
        tool.s3.inject(fault);
        let mut error = tool.save("one").unwrap_err();
        // The attempt is random.
        if let Some((start, _)) = error.split_once(".db.gz") {
            error.replace_range(start.len() - 8..start.len(), "ATTEMPT");
        }
        assert_contains(&error, expected);
        assert!(
            tool.s3.files("snapshots").is_empty() && tool.s3.files("multipart").is_empty(),
            "{fault:?}"
        );
    }
    for (name, _) in CREDENTIALS {
        let result = outcome(tool.command("save").arg("--name=one").env(name, "wrong\n"));
        assert_contains(&result.unwrap_err(), &format!("check {name}"));
    }
    for (flag, expected) in [
        ("--store=s3://other", "create the bucket"),
        ("--s3-region=eu-west-1", "check the region"),
        ("--cluster-id=0000000000000001", "expected 0000000000000001"),
    ] {
        assert_contains(
            &outcome(tool.command("save").args(["--name=one", flag])).unwrap_err(),
            expected,
        );
    }
    tool.s3.inject(Fault::CutUploads(2));
    let manifest = tool.save("one").unwrap();
    assert!(manifest["sizeBytes"].as_u64() > Some(8 << 20));
    assert_eq!(tool.s3.inject(Fault::CutDownloads(2)), Fault::CutUploads(0));
    tool.assert_same_data(&tool.restore(&manifest, &[]));
    assert_eq!(tool.s3.inject(Fault::None), Fault::CutDownloads(0));
}

/// The first command stands for a Pod on an unreachable node, or for a request that a proxy still holds.
#[test]
fn a_late_upload_does_not_replace_the_snapshot_of_the_next_attempt() {
    let Some(tool) = Tool::start("a_late_upload", Kind::Quorate) else {
        return;
    };
    tool.data.fill(3);
    tool.s3.inject(Fault::Stall);
    let mut late =
        spawn(tool.command("save").arg("--name=one").stdout(Stdio::null()).stderr(Stdio::piped()));
    let mut log = BufReader::new(late.stderr.take().unwrap()).lines();
    assert!(log.any(|line| line.unwrap().contains("uploading")));

    tool.data.put("a", "1");
    let direct = format!("--store-endpoint={}", tool.s3.direct_url);
    let manifest = outcome(tool.command("save").args(["--name=one", &direct])).unwrap();
    tool.s3.inject(Fault::None);
    assert!(late.wait().unwrap().success());
    tool.assert_same_data(&tool.restore(&serde_json::from_str(&manifest).unwrap(), &[]));
    assert_eq!(tool.s3.files("snapshots").len(), 2);

    // An attempt that is killed during its verification leaves a snapshot without a manifest.
    fs::write(tool.s3.file("d/snapshots/one.0123abcd.db.gz"), "data").unwrap();
    outcome(tool.command("delete").arg("--name=one")).unwrap();
    assert!(tool.s3.files("snapshots").is_empty());
}

#[test]
fn only_the_unfinished_files_of_the_same_backup_are_deleted_from_a_volume() {
    let Some(mut tool) = Tool::start("only_the_unfinished_files", Kind::Quorate) else {
        return;
    };
    let volume = tool.s3.file("");
    tool.flags = vec![format!("--store={}", volume.display())];
    tool.save("two").unwrap();
    let [own, other] =
        ["one", "one.two"].map(|name| volume.join(format!("d/snapshots/{name}.0123abcd.db.gz#1")));
    for command in ["save", "delete"] {
        for file in [&own, &other] {
            fs::write(file, "a part").unwrap();
        }
        outcome(tool.command(command).arg("--name=one")).unwrap();
        assert!(!own.exists() && other.exists(), "{command}");
    }
    assert_eq!(tool.s3.files("snapshots").len(), 3);
}

/// The protocol of EKS Pod Identity: an agent exchanges the Pod's token for credentials.
#[test]
fn a_workload_identity_replaces_the_credentials() {
    let Some(tool) = Tool::start("a_workload_identity", Kind::Quorate) else {
        return;
    };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/v1/credentials", listener.local_addr().unwrap());
    let agent = std::thread::spawn(move || {
        let mut stream = listener.accept().unwrap().0;
        let lines = BufReader::new(&stream).lines().map_while(Result::ok);
        let request: String = lines.take_while(|line| !line.is_empty()).collect();
        let body = json!({"AccessKeyId": CREDENTIALS[0].1, "SecretAccessKey": CREDENTIALS[1].1,
            "Token": "", "Expiration": "2100-01-01T00:00:00Z"});
        write!(stream, "HTTP/1.0 200 OK\r\n\r\n{body}").unwrap();
        request
    });
    let token = tool.s3.dir().join("token");
    fs::write(&token, "token-of-the-pod").unwrap();
    let mut save = tool.command("save");
    save.env_clear().env("AWS_CONTAINER_CREDENTIALS_FULL_URI", url);
    outcome(save.env("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token).arg("--name=one")).unwrap();
    assert_contains(&agent.join().unwrap(), "token-of-the-pod");
}

/// IAM roles for service accounts: STS exchanges the Pod's token for credentials of a role.
#[test]
fn a_web_identity_with_the_documented_permissions_replaces_the_credentials() {
    const TEST: &str = "a_web_identity";
    let Some(python) = testkit::tool("moto/bin/python") else {
        return report_skipped_test(TEST, "moto is missing; run `make tools`");
    };
    let Some(mut tool) = Tool::start(TEST, Kind::Quorate) else {
        return;
    };
    let page = fs::read_to_string(workspace().join("docs/kubernetes/backup-stores.md")).unwrap();
    let row = page.lines().find(|line| line.starts_with("| permissions")).unwrap();
    let files = tool.s3.authority.issue(&Request::default());
    let mut moto = spawn(
        Command::new(python)
            .arg(workspace().join("tests/tools/moto/serve.py"))
            .args([files.cert(), files.key(), BUCKET])
            .args(row.split('`').filter(|word| word.starts_with("s3:")))
            .stdout(Stdio::piped()),
    );
    let mut lines = BufReader::new(moto.stdout.take().unwrap()).lines();
    let line = lines.next().expect("moto has started").unwrap();
    let (port, role) = line.split_once(' ').unwrap();
    tool.s3.url = format!("https://127.0.0.1:{port}");
    tool.flags = vec![format!("--store-ca-file={}", tool.s3.authority.cert())];
    tool.data.put("a", "1");
    assert_contains(&tool.save("one").unwrap_err(), "InvalidAccessKeyId");

    let token = tool.s3.dir().join("token");
    fs::write(&token, "token-of-the-pod").unwrap();
    let run_as_role = |command: &mut Command| {
        command.env_clear().env("AWS_WEB_IDENTITY_TOKEN_FILE", &token);
        outcome(command.env("AWS_ROLE_ARN", role).env("AWS_ENDPOINT_URL_STS", &tool.s3.url))
            .unwrap()
    };
    let manifest = run_as_role(tool.command("save").arg("--name=one"));
    let (mut member, mut restore) = tool.prepare(&serde_json::from_str(&manifest).unwrap());
    run_as_role(&mut restore);
    member.start();
    tool.assert_same_data(&member);
    run_as_role(tool.command("delete").arg("--name=one"));
}

/// The name has no address, so the server acts as the HTTP proxy too.
#[test]
fn the_bucket_may_be_in_the_host_name() {
    let Some(mut tool) = Tool::start("the_bucket_may_be_in_the_host_name", Kind::Quorate) else {
        return;
    };
    tool.s3.url = format!("http://{DOMAIN}");
    let mut save = tool.command("save");
    outcome(save.env("HTTP_PROXY", &tool.s3.direct_url).arg("--name=one")).unwrap();
    assert_eq!(tool.s3.files("d/snapshots").len(), 2);
}

#[test]
fn an_api_server_notices_that_its_store_was_restored() {
    const TEST: &str = "an_api_server_notices_that_its_store_was_restored";
    let Some(mut tool) = Tool::start(TEST, Kind::Quorate) else {
        return;
    };
    if testkit::tool("kube-apiserver").and(testkit::tool("kubeload")).is_none() {
        return report_skipped_test(TEST, "kube-apiserver is missing; run `make tools`");
    }
    let url = tool.cluster.members[0].client_url.clone();
    let mut control = Control::start_api_server(
        &tool.s3.dir().join("control"),
        vec![format!("--etcd-servers={url}")],
    );
    // Served from the watch cache.
    let cached = ["get", "--raw", "/api/v1/namespaces?resourceVersion=0"];
    control.kubectl(&["create", "namespace", "before-backup"]).unwrap();
    let manifest = tool.save("one").unwrap();
    control.kubectl(&["create", "namespace", "after-backup"]).unwrap();
    let until_cached = |is_there: bool| {
        eventually("the watch cache", STEP, || {
            let list = control.kubectl(&cached)?;
            (list.contains("before-backup") && list.contains("after-backup") == is_there)
                .then_some(())
                .ok_or(list)
        })
    };
    until_cached(true);

    let (mut member, mut restore) = tool.prepare(&manifest);
    outcome(&mut restore).unwrap();
    tool.cluster.members[0].kill();
    for flag in &mut member.flags {
        *flag = flag.replace(&member.client_url, &url);
    }
    member.client_url = url;
    member.start();
    until_cached(false);
    control.kubectl(&["create", "namespace", "after-backup"]).unwrap();
    until_cached(true);
    control.assert_running();
}
