//! A node as its administrator sees it: a root shell with kubeadm, kubectl and Quorate's programs.

use std::fs;
use std::io::Write as _;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::command::send;
use crate::family::Family;
use crate::kube::{archive, etcd_tag};
use crate::launcher::SUPERVISOR_PID;
use crate::node::{Node, PAUSE};
use crate::process::{tool, tools};
use crate::scenarios::{VERSION, next_version};
use crate::show::REGISTRY;

/// The repository of the images that kubeadm selects. No DNS resolves it.
pub(super) const KUBERNETES_REPOSITORY: &str = "unpublished.invalid/kubernetes";

/// The member's data directory, which has a file system of its own.
pub(super) const DATA: &str = "/var/lib/etcd";

/// The files of the image `etcd`. Its programs stand in for those of Quorate's package.
const PACKAGE: &str = "/run/quorate";

/// A script is killed after this time, which exceeds kubeadm's own timeouts.
const SCRIPT_TIMEOUT: &str = "10m";

#[derive(Debug, Clone)]
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) address: IpAddr,
    /// The directory of the cluster.
    pub(super) dir: PathBuf,
    /// The node's `/var` on this machine.
    disk: PathBuf,
}

impl Machine {
    pub(super) fn new(number: u8, dir: &Path) -> Self {
        let node = Node::new(number, dir);
        let disk = node.disk();
        Self { name: node.name, address: Family::V4.host(number), dir: dir.to_owned(), disk }
    }

    /// Replaces the node by an empty one, and installs what kubeadm needs.
    pub(super) fn reinstall(&self) -> Result<()> {
        send(&self.dir, &["replace", &self.name])?;
        self.write("bin/systemctl", include_str!("../../manifests/systemctl.sh"))?;
        let systemctl = self.disk.join("root/bin/systemctl");
        fs::set_permissions(systemctl, fs::Permissions::from_mode(0o755))?;
        let tag = etcd_tag(VERSION)?;
        let next_tag = etcd_tag(&next_version())?;
        let archives = [("etcd", tag.as_str()), ("real-etcd", "1"), ("control-plane", "1")];
        for (name, tag) in archives {
            let file = archive(name, tag)?;
            self.sh(&format!("ctr images import --local '{}'", file.display()))?;
        }
        // The member's disk is in memory, so that the other work of this machine does not make it slow.
        self.sh(&format!(
            r#"rm -f /etc/resolv.conf /etc/hosts
            touch /etc/resolv.conf
            ln -s /run /var/run
            printf '127.0.0.1 localhost\n{address} {name}\n' >/etc/hosts
            for image in $(kubeadm config images list --kubernetes-version="$(kubeadm version -o short)" \
                    --image-repository={KUBERNETES_REPOSITORY}); do
                case $image in
                */pause:*) ctr images tag {PAUSE} "$image" ;;
                */etcd:*) ctr images tag localhost/quorate-test-real-etcd:1 "$image" ;;
                */kube-*) ctr images tag localhost/quorate-test-control-plane:1 "$image" ;;
                esac
            done
            ctr images tag {REGISTRY}/etcd:{tag} {REGISTRY}/etcd:{next_tag}
            mkdir -p {PACKAGE} {DATA}
            ctr images mount {REGISTRY}/etcd:{tag} {PACKAGE}
            truncate --size=1G /run/etcd.image
            mkfs.ext4 -q -m0 -Elazy_journal_init /run/etcd.image
            mount -o loop,noinit_itable /run/etcd.image {DATA}
            rmdir {DATA}/lost+found"#,
            address = self.address,
            name = self.name,
        ))?;
        Ok(())
    }

    /// Writes a file below root's home, which is the working directory of the scripts.
    pub(super) fn write(&self, file: &str, text: &str) -> Result<()> {
        let path = self.disk.join("root").join(file);
        fs::create_dir_all(path.parent().context("the file has no directory")?)?;
        fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Runs a script until its first failure, logs it with its output, and returns its standard output.
    pub(super) fn sh(&self, script: &str) -> Result<String> {
        let mut shell = self.command("timeout")?;
        shell.args([SCRIPT_TIMEOUT, "bash", "-euo", "pipefail", "-c", &format!("cd\n{script}")]);
        let output = shell.stdin(Stdio::null()).output().context("cannot start nsenter")?;
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let stderr = String::from_utf8_lossy(&output.stderr);
        let record = format!("{}\n{stdout}{stderr}", script.trim_end());
        let mut log = fs::File::options().create(true).append(true).open(self.log("shell"))?;
        writeln!(log, "{} $ {record}", jiff::Timestamp::now())?;
        ensure!(output.status.success(), "{}, {}: {record}", self.name, output.status);
        Ok(stdout)
    }

    /// A call of kubectl to the API server of this node.
    pub(super) fn kubectl(&self, words: &[&str]) -> Result<Command> {
        let mut kubectl = self.command(tool("kubectl")?)?;
        kubectl.arg(format!("--server=https://{}:6443", self.address)).args(words);
        Ok(kubectl)
    }

    /// Sends one request to the API server of this node, and returns the body of the response.
    pub(super) fn request(&self, words: &[&str], body: &str) -> Result<String> {
        // The body fits into the pipe.
        let (input, mut writer) = std::io::pipe()?;
        writer.write_all(body.as_bytes())?;
        drop(writer);
        let output = self.kubectl(words)?.arg("--request-timeout=10s").stdin(input).output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}: {}", words.join(" "), error.trim());
        Ok(String::from_utf8(output.stdout)?)
    }

    /// The body of a GET request to the API server of this node.
    pub(super) fn get(&self, path: &str) -> Result<String> {
        self.request(&["get", "--raw", path], "")
    }

    pub(super) fn get_json(&self, path: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.get(path)?)?)
    }

    /// The ID of the running container of a static Pod. It comes from containerd, because the
    /// status of a Pod lags while its kubelet has no working API server.
    pub(super) fn container(&self, component: &str) -> Result<String> {
        let filter = format!(r#"labels."io.kubernetes.container.name"=={component}"#);
        let all = self.sh(&format!("ctr containers list --quiet '{filter}'"))?;
        let tasks = self.sh("ctr tasks list")?;
        let is_running =
            |id: &&str| tasks.lines().any(|task| task.contains(id) && task.contains("RUNNING"));
        let running = all.lines().find(is_running);
        Ok(running.with_context(|| format!("{component} does not run on {}", self.name))?.into())
    }

    /// The log file of a program of this node.
    pub(super) fn log(&self, program: &str) -> PathBuf {
        self.dir.join(format!("logs/{}-{program}.log", self.name))
    }

    /// A command in the namespaces of the node, without the variables of this machine.
    pub(super) fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Result<Command> {
        let mut command = self.enter(&["mount", "net", "pid", "uts"], program)?;
        let launcher = self.dir.file_name().and_then(|name| name.to_str()?.parse().ok());
        let group = crate::cgroups::name(launcher.context("the directory is not named by a PID")?);
        let kubelet = format!("--cgroup-root=/{group}/{} --node-ip={}", self.name, self.address);
        let path = format!("/var/root/bin:{PACKAGE}/usr/local/bin:{}", tools().display());
        command
            .env_clear()
            .env("PATH", format!("{path}:/usr/sbin:/usr/bin:/sbin:/bin"))
            .env("HOME", "/var/root")
            .env("TMPDIR", "/var/tmp")
            .env("KUBECONFIG", "/etc/kubernetes/admin.conf")
            .env("CONTAINERD_NAMESPACE", "k8s.io")
            .env("CONTAINERD_SUPPRESS_DEPRECATION_WARNINGS", "1")
            .env("KUBELET_EXTRA_ARGS", kubelet)
            .env("KUBELET_LOG", self.log("kubelet"));
        Ok(command)
    }

    /// A command in these namespaces of the node, which have the names of nsenter's flags.
    pub(super) fn enter(
        &self,
        namespaces: &[&str],
        program: impl AsRef<std::ffi::OsStr>,
    ) -> Result<Command> {
        // The supervisor knows the node's process only by the PID in its own namespace.
        let supervisor = fs::read_to_string(self.dir.join(SUPERVISOR_PID))?;
        let pid = send(&self.dir, &["pid", &self.name])?;
        let mut nsenter = Command::new("nsenter");
        for namespace in namespaces {
            let file = namespace.replace("mount", "mnt");
            nsenter.arg(format!("--{namespace}=/proc/{supervisor}/root/proc/{pid}/ns/{file}"));
        }
        nsenter.arg("--").arg(program);
        Ok(nsenter)
    }
}
