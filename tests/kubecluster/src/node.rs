//! A node: containerd, kubelet and kube-proxy in their own namespaces, with a directory as their
//! disk.
//!
//! ```text
//! <cluster>/nodes/<name>/disk     mounted at /var in the node: images, containers, volumes; survives a kill
//! <cluster>/nodes/<name>/conf     configuration
//! ```

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::cgroups;
use crate::family::{CONTROL, Family, each};
use crate::network::{Switch, cni, first_child};
use crate::process::{Process, run, system, tool, until};
use crate::relay::Relay;

/// A seccomp profile on every node, with which the kernel appears to have no IPv6.
pub(crate) const NO_IPV6_PROFILE: &str = "no-ipv6.json";

/// The sandbox image of Pods in containerd.
pub(crate) const PAUSE: &str = "localhost/quorate-test-pause:1";

/// Interval of the kubelet's status updates (default 10 s), short so that a lost node is detected
/// within seconds.
const REPORT_S: u32 = 2;

/// The highest number of a node. Certificates and routes exist for all numbers from the start, and
/// a number is used once, as a provider uses a name once. Beyond it, `add` fails.
pub(crate) const NUMBER_MAX: u8 = 16;

/// The name of the node with this number.
pub(crate) fn name_of(number: u8) -> String {
    format!("node{number}")
}

/// A node, running or not.
#[derive(Debug)]
pub(crate) struct Node {
    /// `node1`, `node2`, …
    pub name: String,
    pub number: u8,
    folder: PathBuf,
    up: Option<Up>,
}

#[derive(Debug)]
struct Up {
    /// The first process of the node, with its PID in the supervisor's namespace.
    pid: u32,
    /// The processes of the node. The first one keeps its namespaces alive.
    processes: Vec<Process>,
}

/// The part of the cluster's configuration that nodes need.
#[derive(Debug, Clone)]
pub(crate) struct ClusterConfig {
    /// Directory of the cluster.
    pub dir: PathBuf,
    /// Control group of the cluster.
    pub group: String,
    /// The primary one first.
    pub families: Vec<Family>,
    /// Image archives for every node.
    pub images: Vec<PathBuf>,
}

impl ClusterConfig {
    fn logs(&self) -> PathBuf {
        self.dir.join("logs")
    }

    fn pki(&self, file: &str) -> PathBuf {
        self.dir.join("pki").join(file)
    }
}

impl Node {
    /// A stopped node with an empty disk.
    pub(crate) fn new(number: u8, dir: &Path) -> Self {
        let name = name_of(number);
        let folder = dir.join("nodes").join(&name);
        Self { name, number, folder, up: None }
    }

    /// The path of the disk on the machine.
    pub(crate) fn disk(&self) -> PathBuf {
        self.folder.join("disk")
    }

    pub(crate) fn is_up(&self) -> bool {
        self.up.is_some()
    }

    /// The first process of the node, in the supervisor's namespace.
    pub(crate) fn pid(&self) -> Result<u32> {
        Ok(self.up.as_ref().with_context(|| format!("{} is down", self.name))?.pid)
    }

    /// A command in the namespaces of the node.
    pub(crate) fn enter(&self, program: impl AsRef<std::ffi::OsStr>) -> Result<Command> {
        Ok(enter(self.pid()?, program))
    }

    /// Forwards an address of this machine to an address that the node can reach, such as that of a
    /// Pod or Service.
    pub(crate) fn forward(&self, target: &str, config: &ClusterConfig) -> Result<Relay> {
        let up = self.up.as_ref().context("the node is down")?;
        Relay::start(up.pid, target, &config.logs())
    }

    /// Fails if a process of the node has exited.
    pub(crate) fn must_run(&mut self) -> Result<()> {
        for process in self.up.iter_mut().flat_map(|up| &mut up.processes) {
            process.must_run()?;
        }
        Ok(())
    }

    /// Kills the node.
    pub(crate) fn kill(&mut self) -> Result<()> {
        let mut up = self.up.take().with_context(|| format!("{} is already down", self.name))?;
        // The kernel kills all other processes with the first one.
        run(Command::new("kill").args(["-KILL", &up.pid.to_string()]))?;
        for process in up.processes.iter_mut().rev() {
            process.kill();
        }
        Ok(())
    }

    /// Empties the disk. The node must be down.
    pub(crate) fn erase(&self) -> Result<()> {
        ensure!(!self.is_up(), "{} is up; kill it first", self.name);
        let disk = self.disk();
        if disk.exists() {
            fs::remove_dir_all(&disk)
                .with_context(|| format!("cannot empty {}", disk.display()))?;
        }
        Ok(())
    }

    /// Kills the node if it is up, and deletes its files.
    pub(crate) fn remove(&mut self) -> Result<()> {
        if self.is_up() {
            self.kill()?;
        }
        fs::remove_dir_all(&self.folder)
            .with_context(|| format!("cannot delete {}", self.folder.display()))
    }

    /// Starts the node: namespaces, network link, routes and containerd. [`Node::join`] starts the
    /// kubelet once there is an API server.
    pub(crate) fn start(&mut self, config: &ClusterConfig, switch: &Switch) -> Result<()> {
        ensure!(!self.is_up(), "{} is already up", self.name);
        let disk = self.disk();
        let conf = self.folder.join("conf");
        fs::create_dir_all(&disk)?;
        fs::create_dir_all(&conf)?;
        cgroups::make(&config.group, &self.name)?;
        let (holder, pid) = self.start_first_process(config, &disk, &conf)?;
        self.up = Some(Up { pid, processes: vec![holder] });
        switch.attach(&self.name, pid, self.number, &config.families)?;
        let route = |to: &str, via: &[&str]| -> Result<()> {
            let mut ip = self.enter("ip")?;
            run(ip.args(["route", "replace", to]).args(via))?;
            Ok(())
        };
        for family in &config.families {
            for other in (1..=NUMBER_MAX).filter(|other| *other != self.number) {
                let gateway = family.host(other).to_string();
                route(&family.pods_of(other), &["via", &gateway])?;
            }
            // Service addresses exist only in the firewall rules, which rewrite the packets before they
            // leave the node.
            route(family.services(), &["dev", "eth0"])?;
        }
        put(&disk.join("cni/net.d/10-pods.conflist"), &self.pod_network(&config.families))?;
        self.containerd(config, &conf)
    }

    /// Starts the first process, which sets up the mounts and then keeps the namespaces alive.
    fn start_first_process(
        &self,
        config: &ClusterConfig,
        disk: &Path,
        conf: &Path,
    ) -> Result<(Process, u32)> {
        let ready = conf.join("ready");
        if ready.exists() {
            fs::remove_file(&ready)?;
        }
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "--net", "--pid", "--uts", "--fork", "--kill-child"])
            .args(["--mount-proc", "sh", "-euc", FIRST_PROCESS])
            .env("NAME", &self.name)
            .env("DISK", disk)
            .env("CONF", conf)
            .env("PAUSE", tool("pause")?);
        let mut holder = Process::start(&self.name, &mut command, &config.logs())?;
        let pid = first_child(holder.pid())?;
        until("first process of the node", Duration::from_secs(10), || {
            holder.must_run()?;
            ensure!(ready.exists(), "{} does not exist", ready.display());
            Ok(())
        })?;
        Ok((holder, pid))
    }

    fn containerd(&mut self, config: &ClusterConfig, conf: &Path) -> Result<()> {
        let file = conf.join("containerd.toml");
        let folder = cni().context("no directory with CNI plugins")?;
        let runc = system("runc").context("runc is not installed")?;
        fs::write(
            &file,
            CONTAINERD
                .replace("{pause}", PAUSE)
                .replace("{cni}", folder)
                .replace("{runc}", &runc.display().to_string()),
        )?;
        let program = tool("containerd")?;
        let mut command = self.enter(&program)?;
        // containerd looks up its shim in the PATH.
        command.args(["--log-level=warn", "--config"]).arg(&file).env("PATH", path_with_tools());
        self.add("containerd", &mut command, config)?;
        until("containerd", Duration::from_secs(30), || {
            self.must_run()?;
            run(self.enter(tool("ctr")?)?.arg("version"))
        })?;
        for image in &config.images {
            self.load(image)?;
        }
        Ok(())
    }

    /// Imports an image archive.
    pub(crate) fn load(&self, archive: &Path) -> Result<()> {
        let mut ctr = self.enter(tool("ctr")?)?;
        ctr.args(["--namespace=k8s.io", "images", "import", "--local"]);
        run(ctr.arg(archive)).with_context(|| format!("cannot load an image on {}", self.name))?;
        Ok(())
    }

    /// Sends a signal to the first process of a container.
    pub(crate) fn signal(&self, container: &str, signal: &str) -> Result<()> {
        let mut ctr = self.enter(tool("ctr")?)?;
        ctr.args(["--namespace=k8s.io", "tasks", "kill", "--signal", signal]);
        run(ctr.arg(container))?;
        Ok(())
    }

    /// Joins the cluster: starts the kubelet and kube-proxy.
    pub(crate) fn join(&mut self, config: &ClusterConfig) -> Result<()> {
        let conf = self.folder.join("conf");
        let profiles = self.disk().join("lib/kubelet/seccomp");
        fs::create_dir_all(&profiles)?;
        put(&profiles.join(NO_IPV6_PROFILE), &no_ipv6())?;
        fs::write(conf.join("resolv.conf"), "")?;
        put(&conf.join("kubelet.json"), &self.kubelet(config, &conf))?;
        let mut kubelet = self.enter(tool("kubelet")?)?;
        kubelet
            .arg(format!("--config={}", conf.join("kubelet.json").display()))
            .arg(format!(
                "--kubeconfig={}",
                config.pki(&format!("kubelet-{}.kubeconfig", self.name)).display()
            ))
            .arg(format!("--hostname-override={}", self.name))
            .arg(format!("--node-ip={}", each(&config.families, |family| family.host(self.number))))
            .arg("--root-dir=/var/lib/kubelet")
            .env("PATH", path_with_tools());
        self.add("kubelet", &mut kubelet, config)?;
        // kube-proxy exits when its configuration file changes.
        let file = conf.join("kube-proxy.json");
        if !file.exists() {
            put(&file, &self.proxy(config))?;
        }
        let mut proxy = self.enter(tool("kube-proxy")?)?;
        proxy.arg(format!("--config={}", file.display()));
        self.add("kube-proxy", &mut proxy, config)
    }

    fn add(&mut self, name: &str, command: &mut Command, config: &ClusterConfig) -> Result<()> {
        let process = Process::start(&format!("{}-{name}", self.name), command, &config.logs())?;
        let up = self.up.as_mut().context("the node is down")?;
        up.processes.push(process);
        Ok(())
    }

    fn pod_network(&self, families: &[Family]) -> Value {
        let range = |family: &Family| json!([{ "subnet": family.pods_of(self.number) }]);
        let route = |family: &Family| json!({ "dst": format!("{}/0", family.unspecified()) });
        json!({
            "cniVersion": "1.0.0",
            "name": "pods",
            "plugins": [{
                "type": "bridge",
                "bridge": "pods",
                "isGateway": true,
                "ipMasq": false,
                "hairpinMode": true,
                "ipam": {
                    "type": "host-local",
                    "ranges": families.iter().map(range).collect::<Value>(),
                    "routes": families.iter().map(route).collect::<Value>(),
                },
            }],
        })
    }

    fn kubelet(&self, config: &ClusterConfig, conf: &Path) -> Value {
        let server = format!("kubelet-server-{}", self.name);
        json!({
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            // Some machines only have control groups of version 1, which still work.
            "failCgroupV1": false,
            "cgroupDriver": "cgroupfs",
            "cgroupRoot": format!("/{}/{}", config.group, self.name),
            "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
            "staticPodPath": "/var/kubernetes/manifests",
            "address": "0.0.0.0",
            "port": 10250,
            "readOnlyPort": 0,
            "authentication": {
                "anonymous": { "enabled": false },
                "webhook": { "enabled": true },
                "x509": { "clientCAFile": config.pki("ca.crt") },
            },
            "authorization": { "mode": "Webhook" },
            "tlsCertFile": config.pki(&format!("{server}.crt")),
            "tlsPrivateKeyFile": config.pki(&format!("{server}.key")),
            "clusterDNS": [config.families[0].host(CONTROL)],
            "clusterDomain": "cluster.local",
            "resolvConf": conf.join("resolv.conf"),
            "failSwapOn": false,
            "maxPods": 100,
            "serializeImagePulls": false,
            "imageGCHighThresholdPercent": 100,
            "evictionHard": {
                "memory.available": "100Mi",
                "nodefs.available": "1%",
                "imagefs.available": "1%",
                "nodefs.inodesFree": "1%",
            },
            "nodeStatusUpdateFrequency": format!("{REPORT_S}s"),
            "nodeLeaseDurationSeconds": 2 * REPORT_S,
        })
    }

    fn proxy(&self, config: &ClusterConfig) -> Value {
        json!({
            "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
            "kind": "KubeProxyConfiguration",
            "mode": "nftables",
            "clientConnection": { "kubeconfig": config.pki("kube-proxy.kubeconfig") },
            "clusterCIDR": each(&config.families, Family::all_pods),
            "hostnameOverride": self.name,
            "bindAddress": config.families[0].host(self.number),
            "metricsBindAddress": "127.0.0.1:10249",
            // The connection tracking table is shared with the machine, so a node must not change
            // its size.
            "conntrack": {
                "maxPerCore": 0,
                "min": 0,
                "tcpEstablishedTimeout": "0s",
                "tcpCloseWaitTimeout": "0s",
            },
        })
    }
}

fn no_ipv6() -> Value {
    const AF_INET6: u32 = 10;
    const EAFNOSUPPORT: u32 = 97;
    json!({
        "defaultAction": "SCMP_ACT_ALLOW",
        "syscalls": [{
            "names": ["socket"],
            "args": [{ "index": 0, "op": "SCMP_CMP_EQ", "value": AF_INET6 }],
            "action": "SCMP_ACT_ERRNO",
            "errnoRet": EAFNOSUPPORT,
        }],
    })
}

/// A command in all namespaces of a process.
fn enter(pid: u32, program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new("nsenter");
    command
        .args(["--target", &pid.to_string(), "--mount", "--net", "--pid", "--uts"])
        .arg("--")
        .arg(program);
    command
}

fn path_with_tools() -> std::ffi::OsString {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::iter::once(crate::process::tools()).chain(std::env::split_paths(&path));
    std::env::join_paths(folders).unwrap_or(path)
}

fn put(file: &Path, value: &Value) -> Result<()> {
    fs::write(file, value.to_string()).with_context(|| format!("cannot write {}", file.display()))
}

/// The script of the first process of a node. The kubelet requires certain kernel settings. In the
/// node, files with these values are mounted over the real ones, so that the machine keeps its own
/// settings. `/etc/kubernetes` is on the node's disk.
const FIRST_PROCESS: &str = r#"
echo "$NAME" >/proc/sys/kernel/hostname
mount --make-rshared /
mount --bind "$DISK" /var
mkdir -p /var/lib/kubelet /var/lib/containerd /var/lib/cni /var/log/pods /var/log/containers /var/cni/net.d /var/tmp /var/volumes
rm -rf /var/lib/cni/networks
mkdir -p /var/kubernetes/manifests /var/etc/upper /var/etc/work
ln -sfn /var/kubernetes /var/etc/upper/kubernetes
mount -t overlay -o lowerdir=/etc,upperdir=/var/etc/upper,workdir=/var/etc/work overlay /etc
mount -t tmpfs -o mode=755 tmpfs /run
mkdir -p /run/containerd /run/lock
show() {
    file="$CONF/$(echo "$1" | tr / .)"
    echo "$2" >"$file"
    mount --bind "$file" "/proc/sys/$1"
}
show vm/overcommit_memory 1
show vm/panic_on_oom 0
show kernel/panic 10
show kernel/panic_on_oops 1
show kernel/keys/root_maxkeys 1000000
show kernel/keys/root_maxbytes 25000000
echo 1 >/proc/sys/net/ipv4/ip_forward
echo >"$CONF/ready"
exec "$PAUSE"
"#;

/// `restrict_oom_score_adj`: on some machines even root may not lower the OOM score of a process
/// below its own.
const CONTAINERD: &str = r#"version = 3
root = "/var/lib/containerd"
state = "/run/containerd"
disabled_plugins = [
  "io.containerd.nri.v1.nri",
  "io.containerd.snapshotter.v1.blockfile",
  "io.containerd.snapshotter.v1.btrfs",
  "io.containerd.snapshotter.v1.devmapper",
  "io.containerd.snapshotter.v1.erofs",
  "io.containerd.snapshotter.v1.zfs",
  "io.containerd.tracing.processor.v1.otlp",
  "io.containerd.internal.v1.opt",
  "io.containerd.internal.v1.tracing",
]

[grpc]
  address = "/run/containerd/containerd.sock"

[plugins."io.containerd.cri.v1.images"]
  snapshotter = "overlayfs"
  [plugins."io.containerd.cri.v1.images".pinned_images]
    sandbox = "{pause}"

[plugins."io.containerd.cri.v1.runtime"]
  disable_apparmor = true
  restrict_oom_score_adj = true
  [plugins."io.containerd.cri.v1.runtime".cni]
    bin_dirs = ["{cni}"]
    conf_dir = "/var/cni/net.d"
  [plugins."io.containerd.cri.v1.runtime".containerd]
    default_runtime_name = "runc"
    [plugins."io.containerd.cri.v1.runtime".containerd.runtimes.runc]
      runtime_type = "io.containerd.runc.v2"
      [plugins."io.containerd.cri.v1.runtime".containerd.runtimes.runc.options]
        BinaryName = "{runc}"
        SystemdCgroup = false
"#;
