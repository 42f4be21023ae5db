//! The three members of the soak: their settings, their faults, and the checks of their state.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;
use testkit::pki::{Authority, Files, Request};
use testkit::{Etcdctl, Kind, Member, SyncDelay, eventually, initial_cluster, ports, quorate};

use super::SOON;
use super::growth::{self, Sample};
use crate::control::run;

/// The API server logs in with its certificate.
const API_SERVER: &str = "kube-apiserver";

/// All other clients log in with this password, so that tokens are used too.
pub(super) const ROOT: &str = "--user=root:soak";

/// Every check that can raise an alarm runs often, and the audit log rotates in the first rounds.
const FLAGS: [&str; 5] = [
    "--feature-gates=CompactHashCheck=true,InitialCorruptCheck=true",
    "--corrupt-check-time=2m",
    "--scrub-interval=10m",
    "--audit-log-max-bytes=8388608",
    "--audit-reads=/registry/secrets/",
];

pub(super) struct Store {
    members: Vec<Member>,
    disks: Vec<SyncDelay>,
    /// The addresses at which the members serve their metrics, without TLS.
    metrics: Vec<String>,
    authority: Authority,
    api_server: Files,
    /// A certificate that names no user.
    client: Files,
}

impl Store {
    pub(super) fn start(dir: &Path) -> Self {
        let authority = Authority::new(dir, "authority");
        let issue = |name| {
            authority.issue(&Request { file: name, common_name: name, ..Request::default() })
        };
        let tls = authority.mutual_tls_flags(&issue("member"));
        let mut members: Vec<Member> =
            ["m0", "m1", "m2"].map(|name| Member::local(Kind::Quorate, name, "https", dir)).into();
        let initial = initial_cluster(&members);
        let mut disks = Vec::new();
        let mut metrics = Vec::new();
        for member in &mut members {
            member.configure(tls.iter().map(String::as_str).chain(FLAGS).chain([&*initial]));
            fs::create_dir(audit_dir(member)).expect("the directory is writable");
            member.set_flag("audit-log-path", &audit_log(member));
            let address = format!("127.0.0.1:{}", ports::free());
            member.set_flag("listen-metrics-urls", &format!("http://{address}"));
            metrics.push(address);
            disks.push(SyncDelay::of(member, "", dir));
            member.spawn();
        }
        members.iter_mut().for_each(Member::wait_ready);
        let api_server = issue(API_SERVER);
        let client = issue("client");
        let store = Self { members, disks, metrics, authority, api_server, client };
        store.enable_auth();
        store
    }

    fn enable_auth(&self) {
        let etcdctl = with_flags(&self.urls(), &self.tls_flags());
        etcdctl.ok(&["user", "add", ROOT.trim_start_matches("--user=")]);
        etcdctl.ok(&["user", "add", API_SERVER, "--no-password"]);
        // The API server compacts, which needs this role.
        for user in ["root", API_SERVER] {
            etcdctl.ok(&["user", "grant-role", user, "root"]);
        }
        etcdctl.ok(&["auth", "enable"]);
    }

    pub(super) fn api_server_flags(&self) -> Vec<String> {
        vec![
            format!("--etcd-servers={}", self.urls().join(",")),
            format!("--etcd-cafile={}", self.authority.cert()),
            format!("--etcd-certfile={}", self.api_server.cert()),
            format!("--etcd-keyfile={}", self.api_server.key()),
        ]
    }

    pub(super) fn urls(&self) -> Vec<String> {
        self.members.iter().map(|member| member.client_url.clone()).collect()
    }

    fn tls_flags(&self) -> Vec<String> {
        vec![
            format!("--cacert={}", self.authority.cert()),
            format!("--cert={}", self.client.cert()),
            format!("--key={}", self.client.key()),
        ]
    }

    /// The flags with which etcdctl and Quorate's commands connect as root.
    pub(super) fn client_flags(&self) -> Vec<String> {
        [self.tls_flags(), vec![ROOT.to_owned()]].concat()
    }

    pub(super) fn etcdctl(&self) -> Etcdctl {
        with_flags(&self.urls(), &self.client_flags())
    }

    /// The revision of the last change of each key with this prefix.
    pub(super) fn revisions(&self, prefix: &str) -> BTreeMap<String, i64> {
        let response = self.etcdctl().json(&["get", prefix, "--prefix", "--keys-only"]);
        let pairs = pairs_of(&response).into_iter();
        pairs.map(|(key, pair)| (key, pair["mod_revision"].as_i64().expect("a revision"))).collect()
    }

    pub(super) fn make_leader(&self, index: usize) {
        let of_member = with_flags(&self.urls()[index..=index], &self.client_flags());
        eventually("a transfer of the leadership", SOON, || {
            let status = &of_member.json(&["endpoint", "status"])[0]["Status"];
            let id = status["header"]["member_id"].as_u64().expect("an ID");
            if status["leader"] == id {
                return Ok(());
            }
            Err(format!("{:?}", self.etcdctl().run(&["move-leader", &format!("{id:x}")])))
        });
    }

    pub(super) fn while_killed(&mut self, index: usize, meanwhile: impl FnOnce()) {
        let member = &mut self.members[index];
        member.assert_no_exit();
        member.kill();
        meanwhile();
        member.start();
    }

    pub(super) fn while_hung(&self, index: usize, meanwhile: impl FnOnce()) {
        self.disks[index].set(Duration::from_secs(3600));
        meanwhile();
        let ready = testkit::metrics::get(&self.metrics[index], "/readyz");
        assert!(ready.contains("[-]"), "the disk of m{index} hangs, but /readyz has {ready:?}");
        self.disks[index].set(Duration::ZERO);
    }

    /// The member loses its data, and joins with a new ID, as in docs/machines/replace-a-member.md.
    pub(super) fn replace(&mut self, index: usize) {
        let mut repair = Command::new(quorate());
        let member = &self.members[index];
        repair.arg("repair").arg(format!("--endpoints={}", self.urls().join(",")));
        repair.args(self.client_flags()).arg("--").args(&member.flags);
        let data = member.data_dir.join("member");
        self.while_killed(index, || {
            fs::remove_dir_all(data).expect("the member has data");
            run(&mut repair);
        });
    }

    /// Alarms last until a person removes them, so none is missed between two checks.
    pub(super) fn assert_healthy(&mut self) {
        for member in &mut self.members {
            member.assert_no_exit();
            let log = fs::read_to_string(member.log_path()).expect("the member has a log");
            assert!(!log.contains("repaired the database"), "see {:?}", member.log_path());
        }
        let etcdctl = self.etcdctl();
        assert_eq!(etcdctl.ok(&["alarm", "list"]), "");
        let list = etcdctl.json(&["member", "list"]);
        let members = list["members"].as_array().expect("a list");
        assert!(
            members.len() == 3 && members.iter().all(|member| member["isLearner"] != true),
            "{list}"
        );
        for address in &self.metrics {
            let ready = testkit::metrics::get(address, "/readyz");
            assert_eq!(ready.trim(), "ok", "/readyz of {address}");
        }
        // Hashes can be compared only if the members are between the same two compactions.
        let hashes = eventually("hashes of the same revisions", SOON, || {
            let revision = &etcdctl.json(&["get", "none"])["header"]["revision"];
            let output =
                etcdctl.run(&["endpoint", "hashkv", &format!("--rev={revision}"), "-wjson"]);
            let responses: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap_or_default();
            let field = |name: &str| -> Vec<Value> {
                responses.iter().map(|response| response["HashKV"][name].clone()).collect()
            };
            match &field("compact_revision")[..] {
                [a, b, c] if a == b && b == c => Ok(field("hash")),
                _ => Err(format!("{output:?}")),
            }
        });
        assert!(hashes.iter().all(|hash| hash.is_u64() && *hash == hashes[0]), "{hashes:?}");
    }

    /// Every scrub of the first member has found its time between two compactions.
    pub(super) fn assert_scrubbed(&self) {
        let log = self.members[0].log_text();
        let finished = log.matches("the scrub has read the database").count();
        let abandoned = log.matches("compactions have interrupted the scrub").count();
        assert!(finished > 0 && abandoned == 0, "{finished} scrubs, and {abandoned} abandoned");
    }

    /// The API server has written this key, and no member has dropped a line.
    pub(super) fn assert_audited(&self, key: &str) {
        eventually(&format!("{key} in the audit log"), SOON, || {
            let mut search = Command::new(quorate());
            search.args(["audit", "--key", key]).args(self.members.iter().map(audit_log));
            let found = run(&mut search);
            if found.contains(&format!("user={API_SERVER}")) { Ok(()) } else { Err(found) }
        });
        for address in &self.metrics {
            let dropped = testkit::required_metric(address, "quorate_audit_lines_dropped_total");
            assert_eq!(dropped, 0.0, "lines that {address} has dropped");
        }
    }

    pub(super) fn usage(&self) -> Sample {
        let of_member = |member: &Member| {
            let name = &member.name;
            [
                growth::of_process(name, member.pid().expect("the member runs")),
                growth::of_files(&format!("{name}, data"), &member.data_dir),
                growth::of_files(&format!("{name}, audit log"), &audit_dir(member)),
            ]
        };
        self.members.iter().flat_map(of_member).flatten().collect()
    }
}

/// etcdctl with flags of the form `--name=value`, and with time for a large range.
pub(super) fn with_flags(urls: &[String], flags: &[String]) -> Etcdctl {
    let etcdctl = Etcdctl::new(urls).expect("etcdctl was found before");
    let pairs = flags.iter().filter_map(|flag| flag.split_once('='));
    let pairs = pairs.chain([("--command-timeout", "30s"), ("--dial-timeout", "30s")]);
    pairs.fold(etcdctl, |etcdctl, (name, value)| etcdctl.flag(name, value))
}

/// The pairs in a response of `etcdctl get`, by their keys.
pub(super) fn pairs_of(response: &Value) -> BTreeMap<String, &Value> {
    let key_of = |pair: &Value| {
        let key = BASE64_STANDARD.decode(pair["key"].as_str().expect("a key")).expect("base64");
        String::from_utf8(key).expect("the API server's keys are text")
    };
    response["kvs"].as_array().into_iter().flatten().map(|pair| (key_of(pair), pair)).collect()
}

fn audit_dir(member: &Member) -> PathBuf {
    member.data_dir.with_extension("audit")
}

fn audit_log(member: &Member) -> String {
    audit_dir(member).join("audit.log").display().to_string()
}
