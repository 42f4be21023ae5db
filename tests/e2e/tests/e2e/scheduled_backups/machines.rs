//! The commands of `docs/machines/backup.md` that bring three lost machines back.
//!
//! The test takes the part of systemd: its `systemctl` prints the unit and notes a start.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use testkit::process::Log;
use testkit::{Cluster, Kind, Member, Process, Spec, eventually, pages, quorate};

use super::{DEADLINE, Site, start};

#[test]
fn one_command_on_each_machine_restores_three_voters() {
    let Some(mut lost) = start(Kind::Quorate) else { return };
    let mut site = Site::new(&lost);
    site.set("ARCHIVE", "true");
    let service = site.service("a");
    service.await_log("the backup is complete");
    lost.etcdctl().ok(&["put", "key", "kept"]);
    site.await_archive(2);
    let time = site.time_after_last_revision();
    lost.etcdctl().ok(&["del", "key"]);
    site.await_archive(3);
    drop(service);
    lost.members[0].kill();

    let mut cluster = Cluster::prepare(&Spec::of(Kind::Quorate, 3)).expect("the programs exist");
    site.variables.push(("ETCDCTL_ENDPOINTS".to_owned(), cluster.endpoints().join(",")));
    let mut machines: Vec<Machine> =
        cluster.members.iter_mut().map(|member| Machine::new(member, &site)).collect();
    let [first, second, third] = &mut machines[..] else { panic!("three machines") };
    let restore = command("Restore a point in time").replace("--time \"$time\"", &time);
    let join = command("Add the other members");

    // A member that was added later is only among the endpoints.
    let added = TcpListener::bind(third.member.client_url.trim_start_matches("http://")).unwrap();
    first.fails(&restore, "would make a second cluster");
    drop(added);
    fs::write(first.dir.join("pid"), "MainPID=7\n").unwrap();
    first.fails(&restore, "runs, perhaps with earlier settings");
    fs::remove_file(first.dir.join("pid")).unwrap();
    assert!(!first.member.data_dir.exists());

    // The first attempt ends between the restore and the start.
    fs::write(first.dir.join("broken"), "").unwrap();
    first.fails(&restore, "etcd.service has not started");
    fs::remove_file(first.dir.join("broken")).unwrap();
    first.fails(&join, "the member has data");
    first.spawn(&restore);
    // `systemctl` has succeeded, but no member runs on the restored files yet.
    first.await_output("until etcd.service runs on");
    assert!(!first.log.text().contains("runs as a cluster of one"), "{}", first.log.text());
    first.has_succeeded().unwrap_err();
    eventually("the restore", DEADLINE, || first.has_succeeded());
    first.member.wait_ready();
    first.fails(&restore, "has the member's peer port");
    second.fails(&restore, "would make a second cluster");
    assert!(!second.member.data_dir.exists());

    // The package's settings name only the own member.
    let settings = fs::read_to_string(third.dir.join("backup.conf")).unwrap();
    let own = format!("{settings}ETCDCTL_ENDPOINTS={}\n", third.member.client_url);
    fs::write(third.dir.join("backup.conf"), own).unwrap();

    // The second machine is interrupted as the only learner, so the third must wait for it.
    second.spawn(&join);
    second.await_output("starting   etcd.service");
    second.command = None;
    let record_file = second.member.data_dir.join("member.repairing");
    let record = fs::read(&record_file).unwrap();
    third.spawn(&join);
    third.await_output("joining");
    second.spawn(&join);
    eventually("both joins", DEADLINE, || second.has_succeeded().and(third.has_succeeded()));

    // As after a crash just after the promotion, when the quorum needs this member.
    first.member.kill();
    second.member.kill();
    fs::write(&record_file, record).unwrap();
    second.spawn(&format!("{join} --command-timeout=1s"));
    eventually("the repeated join", DEADLINE, || second.has_succeeded());

    // The write needs the votes of both new members.
    let etcdctl = third.member.etcdctl();
    eventually("a write", DEADLINE, || {
        let output = etcdctl.run(&["put", "after", "value"]);
        output.status.success().then_some(()).ok_or(format!("{output:?}"))
    });
    assert_eq!(etcdctl.ok(&["get", "key"]), "key\nkept\n");
    let members = etcdctl.ok(&["member", "list"]);
    let are_voters: Vec<bool> = members.lines().map(|line| line.ends_with("false")).collect();
    assert_eq!(are_voters, [true; 3], "{members}");
}

/// The arguments of `quorate` in the first block below a heading of the page.
fn command(heading: &str) -> String {
    let blocks = pages::blocks(&pages::read("machines/backup.md"));
    let block = blocks.into_iter().find(|block| block.heading == heading).expect(heading);
    assert_eq!(block.text.lines().count(), 1, "one command: {}", block.text);
    block.text.strip_prefix("quorate ").expect("a command of quorate").to_owned()
}

struct Machine<'a> {
    member: &'a mut Member,
    /// Has `systemctl` and the settings files.
    dir: PathBuf,
    command: Option<Process>,
    log: Log,
}

impl<'a> Machine<'a> {
    fn new(member: &'a mut Member, site: &Site) -> Self {
        let dir = site.path(&format!("machine-{}", member.name));
        fs::create_dir(&dir).expect("the directory is writable");
        let write = |name, text: String| fs::write(dir.join(name), text).expect("a new file");
        let variables = member.flags.iter().map(|flag| {
            let (name, value) = flag[2..].split_once('=').unwrap_or((&flag[2..], "true"));
            format!("ETCD_{}={value}\n", name.to_uppercase().replace('-', "_"))
        });
        write("etcd", variables.collect());
        let lines = site.variables.iter().map(|(name, value)| format!("{name}={value}\n"));
        write("backup.conf", lines.collect());
        let systemctl = r#"#!/bin/sh
            cd "${0%/*}"
            [ ! -e pid ] || { read -r line < pid; echo "$line"; }
            case $1 in
            show) printf '%s\n' LoadState=loaded "EnvironmentFiles=$PWD/etcd (ignore_errors=yes)" \
                'ExecStart={ path=/usr/bin/etcd ; argv[]=/usr/bin/etcd $DAEMON_ARGS ; pid=0 }' ;;
            enable) [ ! -e broken ] && : > started ;;
            esac"#;
        write("systemctl", systemctl.to_owned());
        fs::set_permissions(dir.join("systemctl"), fs::Permissions::from_mode(0o700))
            .expect("the test's own file");
        Machine { member, log: Log::new(dir.join("output")), dir, command: None }
    }

    fn spawn(&mut self, arguments: &str) {
        let _ = fs::remove_file(self.dir.join("started"));
        let mut command = Command::new(quorate());
        command.args(arguments.split_whitespace()).env_clear().env("PATH", &self.dir);
        command.env("QUORATE_BACKUP_CONFIG_FILE", self.dir.join("backup.conf"));
        // The unit does not have this variable of the shell.
        command.env("ETCD_WAL_DIR", self.dir.join("wal"));
        self.command = Some(Process::spawn_logged(&mut command, &mut self.log));
    }

    #[track_caller]
    fn fails(&mut self, arguments: &str, reason: &str) {
        self.spawn(arguments);
        let status = self.command.take().expect("it was spawned").exit_within(DEADLINE);
        let output = self.log.text();
        assert!(status.is_some_and(|status| status.code() == Some(1)), "{output}");
        assert!(output.contains(reason) && !self.dir.join("started").exists(), "{output}");
    }

    fn await_output(&self, text: &str) {
        eventually(text, DEADLINE, || {
            let output = self.log.text();
            output.contains(text).then_some(()).ok_or(output)
        });
    }

    /// Starts the member if the command has asked for that.
    fn has_succeeded(&mut self) -> Result<(), String> {
        let status = self.command.as_mut().expect("it was spawned").exited();
        if self.dir.join("started").exists() && !self.member.is_running() {
            self.member.spawn();
        }
        assert!(status.is_none_or(|status| status.success()), "{}", self.log.text());
        status.map(drop).ok_or_else(|| self.log.text())
    }
}
