//! The procedures of the manual: a new cluster, the exchange and the way back, upgrades, the renewal
//! of certificates, and a restore.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use super::Test;
use super::machine::{KUBERNETES_REPOSITORY, Machine};
use super::manual::{self, step};
use super::traffic::{self, Traffic};
use crate::kube::etcd_tag;
use crate::process::until;
use crate::scenarios::{VERSION, next_version};

/// The kubelet needs up to a minute to replace a static Pod and to report it as ready.
const TIMEOUT: Duration = Duration::from_secs(240);

/// The checks of kubeadm that concern the machine, which a test cannot choose.
const IGNORED_CHECKS: &str = "SystemVerification,NumCPU,Swap";

const MANIFEST: &str = "/etc/kubernetes/manifests/etcd.yaml";

/// The settings of a cluster with kubeadm's own image of etcd.
const DEFAULT_SETTINGS: &str = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Program {
    Etcd,
    Quorate,
}

/// `kubeadm init` and two `kubeadm join --control-plane`, with etcd.
pub(super) fn init_with_etcd(test: &Test) -> Result<String> {
    create(test, DEFAULT_SETTINGS, Program::Etcd)
}

/// The same with Quorate.
pub(super) fn init(test: &Test) -> Result<String> {
    create(test, &step("settings")?, Program::Quorate)
}

fn create(test: &Test, settings: &str, program: Program) -> Result<String> {
    let first = &test.machines[0];
    test.machines.iter().try_for_each(Machine::reinstall)?;
    configure(first, settings)?;
    first.sh("kubeadm init --config kubeadm.yaml")?;
    join(test, program)
}

/// Writes `kubeadm.yaml`.
fn configure(machine: &Machine, settings: &str) -> Result<()> {
    let rest = include_str!("../../manifests/kubeadm.yaml")
        .replace("{version}", machine.sh("kubeadm version -o short")?.trim())
        .replace("{repository}", KUBERNETES_REPOSITORY)
        .replace("{address}", &machine.address.to_string())
        .replace("{ignored}", IGNORED_CHECKS);
    machine.write("kubeadm.yaml", &format!("{settings}{rest}"))
}

/// Joins the second and the third node, while a client writes through the first.
fn join(test: &Test, program: Program) -> Result<String> {
    let [first, others @ ..] = &test.machines;
    let key = first.sh("kubeadm init phase upload-certs --upload-certs --config kubeadm.yaml")?;
    let key = key.lines().last().context("kubeadm has printed no key")?;
    let command = first.sh("kubeadm token create --print-join-command")?;
    let traffic = Traffic::start(first);
    for machine in others {
        machine.sh(&format!(
            "{} --control-plane --certificate-key={key} --apiserver-advertise-address={} \
             --ignore-preflight-errors={IGNORED_CHECKS}",
            command.trim(),
            machine.address
        ))?;
    }
    for machine in &test.machines {
        until_runs(machine, program)?;
    }
    finish(test, traffic)
}

/// Replaces etcd with Quorate.
pub(super) fn exchange(test: &Test) -> Result<String> {
    edit_manifests(test, "quorate migrate check", &step("exchange")?, Program::Quorate)
}

/// Replaces Quorate with etcd.
pub(super) fn go_back(test: &Test) -> Result<String> {
    let image =
        "image=$(kubeadm config images list --kubernetes-version=$(kubeadm version -o short)";
    let image = format!("{image} --image-repository={KUBERNETES_REPOSITORY} | grep /etcd:)");
    let edit = format!("{image}\n{}", step("back")?);
    edit_manifests(test, "quorate migrate check --to-etcd=3.7", &edit, Program::Etcd)
}

/// Edits the manifest on one node after the other, with the leader last. A client writes through the
/// first of them, so it loses its member once.
fn edit_manifests(test: &Test, check: &str, edit: &str, program: Program) -> Result<String> {
    let mut order: Vec<&Machine> = test.machines.iter().collect();
    order.sort_by_cached_key(|machine| is_leader(machine).unwrap_or(false));
    with_member(order[0], "etcdctl snapshot save before.db")?;
    let traffic = Traffic::start(order[0]);
    for machine in order {
        with_member(machine, check)?;
        machine.sh(edit)?;
        until_runs(machine, program)?;
        until_equal(machine)?;
    }
    finish(test, traffic)
}

/// An upgrade after the exchange, while `kubeadm-config` still selects kubeadm's own image of etcd.
pub(super) fn upgrade_without_settings(test: &Test) -> Result<String> {
    let first = &test.machines[0];
    let files = format!("cat {MANIFEST} /etc/kubernetes/pki/etcd/*.crt | sha256sum");
    let before = first.sh(&files)?;
    let output = first.sh(&upgrade_apply())?;
    let warning = output.lines().find(|line| line.contains("Non fatal issue"));
    let warning = warning.with_context(|| format!("kubeadm has not warned: {output}"))?;
    ensure!(first.sh(&files)? == before, "kubeadm has changed the manifest or a certificate");
    until_runs(first, Program::Quorate)?;
    Ok(warning.to_owned())
}

/// An upgrade to the next tag of Quorate's image. That tag has the same program.
pub(super) fn upgrade(test: &Test) -> Result<String> {
    let first = &test.machines[0];
    let next = etcd_tag(&next_version())?;
    configure(first, &step("settings")?.replace(&etcd_tag(VERSION)?, &next))?;
    first.sh(&step("upload")?)?;
    let traffic = Traffic::start(first);
    for machine in &test.machines {
        let container = machine.container("etcd")?;
        let serials = served_serials(machine)?;
        if machine.name == first.name {
            machine.sh(&upgrade_apply())?;
        } else {
            machine
                .sh(&format!("kubeadm upgrade node --ignore-preflight-errors={IGNORED_CHECKS}"))?;
        }
        until_runs(machine, Program::Quorate)?;
        let upgraded = machine.container("etcd")?;
        ensure!(upgraded != container, "the member of {} was not restarted", machine.name);
        machine.sh(&format!("ctr containers info {upgraded} | grep -F '/etcd:{next}'"))?;
        ensure_renewed(machine, &serials)?;
    }
    finish(test, traffic)
}

/// The version of Kubernetes stays the same. The cluster has no CoreDNS, which two checks need.
fn upgrade_apply() -> String {
    format!(
        "kubeadm upgrade apply $(kubeadm version -o short) --yes \
         --ignore-preflight-errors={IGNORED_CHECKS},CoreDNSUnsupportedPlugins,CoreDNSMigration"
    )
}

/// `kubeadm certs renew`, after which the members must use the new certificates without a restart.
pub(super) fn renew(test: &Test) -> Result<String> {
    let [first, .., last] = &test.machines;
    let traffic = Traffic::start(first);
    for machine in &test.machines {
        let container = machine.container("etcd")?;
        let serials = served_serials(machine)?;
        machine.sh("kubeadm certs renew all")?;
        until("new certificates", TIMEOUT, || ensure_renewed(machine, &serials))?;
        ensure!(machine.container("etcd")? == container, "the member was restarted");
    }
    // Only a new connection shows that the members accept the new certificate of an API server.
    let api_server = last.container("kube-apiserver")?;
    last.sh(&format!("ctr tasks kill --signal KILL {api_server}"))?;
    until("new API server", TIMEOUT, || {
        ensure!(last.container("kube-apiserver")? != api_server, "the old one runs");
        Ok(())
    })?;
    until_healthy(test)?;
    let rounds = traffic.finish()?;
    if let Some(error) = rounds.iter().find_map(|round| round.error.as_ref()) {
        bail!("a call has failed: {error:#}");
    }
    traffic::check_writes(&rounds, &test.machines)
}

/// The serial numbers of the certificates that the member presents to clients and to peers.
fn served_serials(machine: &Machine) -> Result<String> {
    machine.sh("cd /etc/kubernetes/pki/etcd
        for port in 2379 2380; do
            openssl s_client -connect $(hostname):$port -cert peer.crt -key peer.key -CAfile ca.crt |
                openssl x509 -noout -serial
        done")
}

/// Fails unless the member presents the certificates of its files, and none of the `old` ones.
fn ensure_renewed(machine: &Machine, old: &str) -> Result<()> {
    let files = machine.sh("cd /etc/kubernetes/pki/etcd
        for name in server peer; do openssl x509 -in $name.crt -noout -serial; done")?;
    ensure!(files.lines().all(|serial| !old.contains(serial)), "a file was not renewed");
    let served = served_serials(machine)?;
    ensure!(served == files, "the member presents {served:?}, and its files have {files:?}");
    Ok(())
}

/// Loses all nodes, and restores the time between two writes on new ones.
pub(super) fn restore(test: &Test) -> Result<String> {
    let first = &test.machines[0];
    let safe = first.dir.join("safe");
    let safe = safe.display();
    first.sh(&format!("rm -rf '{safe}'; mkdir -p '{safe}/backups'"))?;
    first.sh(&manual::block("backup.md", "## Create a key")?)?;
    first.sh(&format!(
        "install -D -m 600 backup.key /etc/quorate/backup.key
        cat >/etc/quorate/backup.conf <<END
QUORATE_BACKUP_STORE='{safe}/backups'
QUORATE_BACKUP_DIRECTORY=kubernetes
QUORATE_BACKUP_ENCRYPTION_KEY_FILE=/etc/quorate/backup.key
QUORATE_BACKUP_SCHEDULE='0 3 * * *'
QUORATE_BACKUP_ARCHIVE=true
{}END
        cp -rL /etc/quorate /etc/kubernetes '{safe}'
        setsid quorate-backup schedule </dev/null >>'{}' 2>&1 &",
        manual::block("backup.md", "## Under kubeadm")?,
        first.log("backup").display(),
    ))?;
    until("first backup", TIMEOUT, || first.sh("quorate-backup list | grep verified"))?;
    let kept = write_and_archive(first)?;
    let time = jiff::Timestamp::now();
    let lost = write_and_archive(first)?;

    test.machines.iter().try_for_each(Machine::reinstall)?;
    configure(first, &step("settings")?)?;
    first.sh(&format!(
        "cp -r '{safe}/quorate' /etc
        cd '{safe}/kubernetes'
        cp --parents pki/{{ca,front-proxy-ca,etcd/ca,sa}}.* /etc/kubernetes"
    ))?;
    let restore = manual::block("backup.md", "### Restore under kubeadm")?;
    first.sh(&format!("time={time} address={}\n{restore}", first.address))?;
    first.sh(&step("restore")?)?;
    first.sh(&step("forget")?)?;
    let counts = join(test, Program::Quorate)?;
    for machine in &test.machines {
        let names = traffic::names(machine)?;
        ensure!(names.contains(&kept), "{} lacks {kept}", machine.name);
        ensure!(!names.contains(&lost), "{} has {lost}, which is too new", machine.name);
    }
    Ok(counts)
}

/// Writes an object, waits until the archive has it, and returns its name.
fn write_and_archive(machine: &Machine) -> Result<String> {
    let round = traffic::round(machine);
    round.error.map_or(Ok(()), Err)?;
    let revision = status(machine)?["header"]["revision"].as_u64().context("no revision")?;
    until("write in the archive", TIMEOUT, || {
        let list = machine.sh("quorate-backup list")?;
        let archived = list.rsplit_once("Z, revision ").context("there is no archive")?.1;
        let archived: u64 = archived.lines().next().unwrap_or_default().parse()?;
        ensure!(archived >= revision, "the archive ends at {archived}, before {revision}");
        Ok(())
    })?;
    Ok(round.name)
}

/// Ends a stage: the cluster is healthy, its members are equal, and no write is lost.
fn finish(test: &Test, traffic: Traffic) -> Result<String> {
    until_healthy(test)?;
    let rounds = traffic.finish()?;
    traffic::check_writes(&rounds, &test.machines)
}

/// Waits for three equal voters, twelve ready Pods, and a round through each API server.
pub(super) fn until_healthy(test: &Test) -> Result<()> {
    let first = &test.machines[0];
    until_equal(first)?;
    let members = with_member(first, "etcdctl member list")?;
    let is_voter = |member: &&str| member.contains(", started, ") && member.ends_with(", false");
    ensure!(members.lines().filter(is_voter).count() == 3, "the members are {members}");
    until("ready control plane", TIMEOUT, || {
        first.sh("kubectl -n kube-system wait pod -l tier=control-plane --for=condition=Ready |
            wc -l | grep -x 12")
    })?;
    for machine in &test.machines {
        until("working API server", TIMEOUT, || traffic::round(machine).error.map_or(Ok(()), Err))?;
    }
    Ok(())
}

/// Repeats the manual's check until the node runs this program and all members are healthy.
fn until_runs(machine: &Machine, program: Program) -> Result<()> {
    let check = step("health")?;
    until(&format!("{program:?} on {}", machine.name), TIMEOUT, || {
        // Each attempt takes CPU time from the Pod that starts.
        std::thread::sleep(Duration::from_secs(1));
        let output = machine.sh(&check)?;
        ensure!(output.contains("Quorate Version:") == (program == Program::Quorate), "{output}");
        Ok(())
    })
}

fn until_equal(machine: &Machine) -> Result<()> {
    until("equal members", TIMEOUT, || with_member(machine, "quorate migrate verify")).map(drop)
}

pub(super) fn is_leader(machine: &Machine) -> Result<bool> {
    let status = status(machine)?;
    Ok(status["leader"] == status["header"]["member_id"])
}

fn status(machine: &Machine) -> Result<Value> {
    let list = with_member(machine, "etcdctl endpoint status --write-out=json")?;
    Ok(serde_json::from_str::<Value>(&list)?[0]["Status"].take())
}

/// Runs a script with the manual's variables for the member of this node.
fn with_member(machine: &Machine, script: &str) -> Result<String> {
    machine.sh(&format!("{}{script}", step("variables")?))
}
