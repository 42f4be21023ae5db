//! Members that are started and administered with the commands of the page.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::etcdserverpb as pb;
use client::Security;
use serde_json::Value;
use tempfile::TempDir;
use testkit::pages::Shell;
use testkit::pki::{Authority, Request};
use testkit::{Kind, Member, eventually, initial_cluster, quorate, report_skipped_test, tool};

use super::clients::Dialer;
use super::page::Step;

/// The limit for anything that must happen, with 1 GB on a busy machine.
pub(super) const PATIENCE: Duration = Duration::from_secs(180);

/// The pause before a command that has failed is repeated.
const COMMAND_PAUSE: Duration = Duration::from_millis(100);

const PASSWORD: &str = "secret";

/// A version of etcd.
#[derive(Clone, Copy)]
pub(super) struct Source {
    pub(super) version: &'static str,
    tool: &'static str,
}

pub(super) const ETCD_3_5: Source = Source { version: "3.5", tool: "etcd-3.5.37" };
/// The last release that checks no permissions during an alarm.
pub(super) const ETCD_3_5_35: Source = Source { version: "3.5", tool: "etcd-3.5.35" };
pub(super) const ETCD_3_6: Source = Source { version: "3.6", tool: "etcd-last-release" };
pub(super) const ETCD_3_7: Source = Source { version: "3.7", tool: "etcd" };

impl Source {
    /// Returns `None` and reports the test as skipped if the program is missing.
    pub(super) fn program(self) -> Option<PathBuf> {
        let program = tool(self.tool);
        if program.is_none() {
            report_skipped_test(
                "migration",
                &format!("{} is missing; run `make tools`", self.tool),
            );
        }
        program
    }
}

/// How the cluster is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Open,
    /// TLS on both ports, with certificates of clients and peers.
    Tls,
    /// A root password and JWT with one key for all members, without TLS.
    Password,
}

pub(super) struct World {
    pub(super) members: Vec<Member>,
    /// The value of `--hold-cluster-version`.
    pub(super) held: &'static str,
    /// The flags that all members have.
    pub(super) flags: Vec<String>,
    pub(super) dialer: Dialer,
    /// The variables of the administrator's shell, which also starts the members.
    shell_env: Vec<(String, OsString)>,
    scheme: &'static str,
    names: usize,
    dir: TempDir,
}

impl World {
    /// A world without members, in which `etcd` is the program of `source`. Returns `None` and
    /// reports the test as skipped if a tool is missing.
    pub(super) fn new(source: Source, access: Access) -> Option<World> {
        let curl = std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
            .map(|dir| dir.join("curl"))
            .find(|path| path.exists());
        let programs = [
            ("quorate", Some(quorate())),
            ("etcd", tool(source.tool)),
            ("etcdctl", tool("etcdctl")),
            ("etcdutl", tool("etcdutl")),
            ("curl", curl),
        ];
        let dir = TempDir::with_prefix("quorate-test-").expect("a temporary directory");
        for (name, program) in programs {
            let Some(program) = program.and_then(|path| path.canonicalize().ok()) else {
                let thread = std::thread::current();
                let reason = format!("{name} is missing; install curl and run `make tools`");
                report_skipped_test(thread.name().unwrap_or("migration"), &reason);
                return None;
            };
            std::os::unix::fs::symlink(program, dir.path().join(name)).expect("a link");
        }
        let mut path = OsString::from(dir.path());
        path.push(":");
        path.push(std::env::var_os("PATH").unwrap_or_default());
        let mut world = World {
            members: Vec::new(),
            held: source.version,
            flags: Vec::new(),
            dialer: Dialer::default(),
            shell_env: vec![("PATH".into(), path), ("CURL_HOME".into(), dir.path().into())],
            scheme: "http",
            names: 0,
            dir,
        };
        world.protect(access);
        Some(world)
    }

    /// Makes another program the `etcd` or the `quorate` of the members that start from now on.
    pub(super) fn install(&self, name: &str, program: &Path) {
        let link = self.dir.path().join(name);
        let program = program.canonicalize().expect("the program exists");
        std::fs::remove_file(&link).expect("the test's own link");
        std::os::unix::fs::symlink(program, link).expect("a link");
    }

    /// Sets a variable for the members that start from now on.
    pub(super) fn set_variable(&mut self, name: &str, value: &str) {
        self.shell_env.push((name.to_owned(), value.into()));
    }

    fn protect(&mut self, access: Access) {
        let mut curl = "noproxy = \"*\"\nmax-time = 10\n".to_owned();
        match access {
            Access::Open => {}
            Access::Tls => {
                let authority = Authority::new(self.dir.path(), "ca");
                let files = authority.issue(&Request::default());
                let ca = authority.cert();
                let cert = files.cert();
                let key = files.key();
                self.flags.extend(authority.mutual_tls_flags(&files));
                for (name, file) in [("cacert", ca), ("cert", cert), ("key", key)] {
                    let variable = format!("ETCDCTL_{}", name.to_uppercase());
                    self.shell_env.push((variable, file.into()));
                    curl += &format!("{name} = {file}\n");
                }
                let [ca, cert, key] = [ca, cert, key].map(|file| Some(PathBuf::from(file)));
                self.dialer.security = Security::new(ca, cert, key, false).expect("valid files");
                self.scheme = "https";
            }
            Access::Password => {
                let key = self.dir.path().join("jwt.pem");
                let pem = include_bytes!("../../../../../node/crates/jwt/testdata/rsa.pem");
                std::fs::write(&key, pem).expect("the test's own directory");
                let key = key.display();
                self.flags.extend([
                    format!("--auth-token=jwt,sign-method=RS256,priv-key={key},ttl=2h"),
                    "--bcrypt-cost=4".to_owned(),
                ]);
            }
        }
        std::fs::write(self.dir.path().join(".curlrc"), curl).expect("the test's own directory");
    }

    /// Enables auth. The clients keep the token that they get now until the end.
    pub(super) fn enable_auth(&mut self) {
        let etcdctl = format!("etcdctl --endpoints={}", self.members[0].client_url);
        let add = format!("{etcdctl} user add root:{PASSWORD}");
        self.repeat(&add, Some("user name already exists"));
        self.repeat(&format!("{etcdctl} user grant-role root root"), None);
        let user = format!("root:{PASSWORD}");
        self.shell_env.push(("ETCDCTL_USER".into(), user.into()));
        self.repeat(&format!("{etcdctl} auth enable"), None);
        self.log_in();
    }

    /// Gives the clients that start from now on a token of root.
    pub(super) fn log_in(&mut self) {
        self.dialer.token = None;
        let request = pb::AuthenticateRequest { name: "root".into(), password: PASSWORD.into() };
        let response: pb::AuthenticateResponse =
            self.ask(0, "/etcdserverpb.Auth/Authenticate", &request);
        self.dialer.token = Some(response.token);
    }

    // ---- members ----

    /// Adds a machine with an empty disk, and returns its index.
    pub(super) fn machine(&mut self) -> usize {
        self.names += 1;
        let name = format!("m{}", self.names);
        self.members.push(Member::local(Kind::Quorate, &name, self.scheme, self.dir.path()));
        self.members.len() - 1
    }

    /// Starts a process with a step of the page, without waiting for it.
    pub(super) fn spawn(&mut self, index: usize, step: Step) {
        let members = initial_cluster(&self.members);
        let needs_members = !step.script.contains("--initial-cluster=");
        let step = step.with("--initial-cluster=$MEMBERS", &members);
        let initial = needs_members.then_some(members);
        let member = &mut self.members[index];
        member.configure(initial.iter().chain(&self.flags));
        // The process is a shell with the page's command, which has the member's flags in a variable.
        let flags = member.flags.join(" ");
        let hold = |version| format!("--hold-cluster-version={version}");
        let script = step.with(&hold("3.5"), &hold(self.held)).script;
        member.kind = if script.starts_with("etcd") { Kind::Etcd } else { Kind::Quorate };
        member.program = Some("bash".into());
        let exec = if script.contains("exec ") { "" } else { "exec " };
        member.flags = vec!["-c".to_owned(), format!("{exec}{script}")];
        member.env.clone_from(&self.shell_env);
        member.env.push(("FLAGS".into(), flags.into()));
        member.spawn();
    }

    /// Starts a process with a step of the page, and waits until it serves.
    pub(super) fn start(&mut self, index: usize, step: Step) {
        self.spawn(index, step);
        self.await_ready(index);
    }

    /// Adds a learner on a new machine, starts it with a step of the page, and returns its index.
    pub(super) fn add_learner(&mut self, step: &str) -> usize {
        let leader = self.leader();
        let new = self.machine();
        let add = Step::named("add").on("node1", &self.members[leader]);
        self.change(&add.on("node4", &self.members[new]), Some("Peer URLs already exists"));
        // A joining etcd takes the members from any peer.
        for index in 0..new {
            self.await_members(index);
        }
        self.start(new, Step::named(step));
        new
    }

    pub(super) fn promote(&mut self, index: usize) {
        let id = self.id(index);
        let leader = self.leader();
        let promote = Step::named("promote").on("node1", &self.members[leader]);
        self.change(&promote.with("NEW_ID", &id), Some("can only promote a learner member"));
    }

    /// Removes a member that does not lead, and returns its data directory.
    pub(super) fn remove(&mut self, index: usize) -> PathBuf {
        let id = self.id(index);
        let leader = self.leader();
        let remove = Step::named("remove").on("node1", &self.members[leader]);
        // It ends by itself at any time from now on.
        let mut removed = self.members.remove(index);
        self.change(&remove.with("OLD_ID", &id), Some("member not found"));
        for index in 0..self.members.len() {
            self.await_members(index);
        }
        removed.kill();
        removed.data_dir.clone()
    }

    /// Moves the leadership to a voter.
    pub(super) fn lead(&mut self, index: usize) {
        let id = self.id(index);
        self.until("a transfer of the leadership", |world| {
            let leader = world.find_leader()?;
            if leader != index {
                let step = Step::named("move-leader").with("NEW_ID", &id);
                let step = step.on("node1", &world.members[leader]);
                step.assert_shows(&world.shell(&step.script)?);
            }
            Ok(())
        });
    }

    /// Repeats the check of the way out until it passes, and changes the flags as it demands.
    pub(super) fn take_flags_for_etcd(&mut self, version: &str) {
        let step = Step::named("check-out").on("node1", &self.members[0]);
        let step = step.with("--to-etcd=3.5", &format!("--to-etcd={version} --json"));
        let report: Value = serde_json::from_str(&self.run(&step)).expect("JSON");
        let words = |key: &str| -> Vec<String> {
            serde_json::from_value(report["to_etcd"]["flags"][0][key].clone()).expect(key)
        };
        let name = |flag: &str| flag.split('=').next().unwrap_or_default().to_owned();
        let needed = words("needed");
        let mut replaced = words("lost");
        replaced.extend(needed.iter().map(|flag| name(flag)));
        self.flags.retain(|flag| !replaced.contains(&name(flag)));
        self.flags.extend(needed);
    }

    // ---- observations ----

    pub(super) fn leader(&mut self) -> usize {
        self.until("a leader", World::find_leader)
    }

    fn find_leader(&self) -> Result<usize, String> {
        let leads = |index: &usize| {
            let status = self.status(*index).unwrap_or_default();
            status.header.is_some_and(|header| header.member_id == status.leader)
        };
        let mut all = 0..self.members.len();
        all.find(leads).ok_or_else(|| "no member leads".to_owned())
    }

    pub(super) fn status(&self, index: usize) -> Result<pb::StatusResponse, String> {
        let url = &self.members[index].client_url;
        let path = "/etcdserverpb.Maintenance/Status";
        self.dialer.call(url, path, &pb::StatusRequest::default())
    }

    /// The ID of a running member, as etcdctl takes it.
    pub(super) fn id(&mut self, index: usize) -> String {
        let status = self.until("a status", |world| world.status(index));
        format!("{:x}", status.header.unwrap_or_default().member_id)
    }

    /// Waits until a voter lists exactly the members of this world.
    pub(super) fn await_members(&mut self, index: usize) {
        self.until("the expected members", |world| {
            let url = &world.members[index].client_url;
            let path = "/etcdserverpb.Cluster/MemberList";
            let list: pb::MemberListResponse =
                world.dialer.call(url, path, &pb::MemberListRequest::default())?;
            let listed: BTreeSet<_> =
                list.members.iter().flat_map(|member| &member.peer_urls).collect();
            let expected: BTreeSet<_> =
                world.members.iter().map(|member| &member.peer_url).collect();
            (listed == expected).then_some(()).ok_or(format!("{listed:?}"))
        });
    }

    /// Waits until all members have this cluster version, and this storage version if they report
    /// one. Those of Quorate must run the installed program.
    pub(super) fn await_version(&mut self, minor: &str) {
        let expected = format!("{minor}.0");
        for index in 0..self.members.len() {
            let step = Step::named("version").on("node1", &self.members[index]);
            let text = self.until(&format!("version {minor}"), |world| {
                let text = world.shell(&step.script)?;
                let versions: Value = serde_json::from_str(&text).map_err(|_| text.clone())?;
                let storage = versions.get("storage");
                if versions["etcdcluster"] == *expected
                    && storage.is_none_or(|version| *version == *expected)
                {
                    Ok(text)
                } else {
                    Err(text)
                }
            });
            if self.members[index].kind == Kind::Quorate {
                step.assert_shows(&text);
                let announced = crate::upstream::announced_by(&self.dir.path().join("quorate"));
                assert!(text.contains(&format!("\"etcdserver\":\"{announced}\"")), "{text}");
            }
        }
    }

    /// Waits until the leader has asked all members for their versions, and has found the hold on
    /// each. Without the hold, it would have raised the version instead.
    pub(super) fn await_holders(&mut self) {
        let mut names: Vec<&str> = self.members.iter().map(|member| member.name.as_str()).collect();
        names.sort_unstable();
        let names = format!("\"members\":\"{}\"", names.join(","));
        self.until("the leader's line about the holds", |world| {
            let logs: String = world.members.iter().map(Member::log_text).collect();
            let mut lines = logs.lines().filter(|line| line.contains("hold the cluster version"));
            let found = lines.any(|line| line.contains(&names));
            found.then_some(()).ok_or(format!("no line has {names}"))
        });
    }

    /// Waits until `/health` of each member is true, which probes and load balancers ask.
    pub(super) fn await_health(&mut self) {
        for index in 0..self.members.len() {
            let url = &self.members[index].client_url;
            self.repeat(&format!("curl -sS --fail {url}/health"), None);
        }
    }

    pub(super) fn await_ready(&mut self, index: usize) {
        self.until("readiness", |world| {
            let member = &world.members[index];
            member.is_ready().then_some(()).ok_or(format!("{} is not ready", member.name))
        });
    }

    pub(super) fn await_log(&mut self, index: usize, text: &str) {
        self.until(&format!("the log line {text:?}"), |world| {
            let member = &world.members[index];
            let found = member.log_text().contains(text);
            found.then_some(()).ok_or(format!("{} has none", member.name))
        });
    }

    // ---- commands and calls ----

    /// Runs a step until it succeeds, and returns its output, which the page must show.
    pub(super) fn run(&mut self, step: &Step) -> String {
        self.change(step, None).unwrap_or_default()
    }

    /// As [`World::run`], for a step that may have had its effect although it timed out. `done` is
    /// the end of the error that a repetition then has.
    pub(super) fn change(&mut self, step: &Step, done: Option<&str>) -> Option<String> {
        let output = self.repeat(&step.script, done)?;
        step.assert_shows(&output);
        Some(output)
    }

    /// Runs a script until it succeeds, or until a line of its errors ends with `done`.
    pub(super) fn repeat(&mut self, script: &str, done: Option<&str>) -> Option<String> {
        self.until(script, |world| match world.shell(script) {
            Ok(output) => Ok(Some(output)),
            Err(error)
                if done.is_some_and(|done| error.lines().any(|line| line.ends_with(done))) =>
            {
                Ok(None)
            }
            Err(error) => {
                std::thread::sleep(COMMAND_PAUSE);
                Err(error)
            }
        })
    }

    /// Runs a script once. Returns its output, or its errors if it fails.
    pub(super) fn shell(&self, script: &str) -> Result<String, String> {
        let bash = Shell::new("bash", &["-e", "-o", "pipefail"]);
        bash.envs(self.shell_env.clone()).dir(self.dir.path()).run(script, "")
    }

    /// Repeats a call to a member until it succeeds.
    pub(super) fn ask<T: prost::Message + Default>(
        &mut self,
        index: usize,
        path: &'static str,
        request: &impl prost::Message,
    ) -> T {
        self.until(path, |world| world.dialer.call(&world.members[index].client_url, path, request))
    }

    /// Repeats an attempt until it succeeds. No member may exit meanwhile.
    pub(super) fn until<T>(
        &mut self,
        what: &str,
        attempt: impl Fn(&World) -> Result<T, String>,
    ) -> T {
        eventually(what, PATIENCE, || {
            self.members.iter_mut().for_each(Member::assert_no_exit);
            attempt(self)
        })
    }
}
