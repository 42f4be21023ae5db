//! `up`: starts the supervisor, waits for Ctrl-C, and removes everything at the end.

use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::cgroups;
use crate::command::clusters;
use crate::control_plane::Store;
use crate::family::Family;
use crate::network::{first_child, missing};
use crate::process::{run, system, tool, tools, workspace};
use crate::supervisor::{Plan, SOCKET};

/// The store of a cluster without a control plane, whose nodes run only containerd.
pub(crate) const NO_STORE: &str = "none";

/// The file in the directory of the cluster with the supervisor's PID on this machine.
pub(crate) const SUPERVISOR_PID: &str = "supervisor.pid";

/// The options of `up`.
#[derive(Debug)]
pub(crate) struct Options {
    /// 1 to 3.
    pub nodes: u8,
    pub families: Vec<Family>,
    /// `etcd`, `quorate`, or [`NO_STORE`].
    pub store: String,
    /// Image archives for every node.
    pub images: Vec<PathBuf>,
    /// Keep the files at the end.
    pub keep: bool,
}

impl Options {
    /// Parses the arguments of `up`.
    pub(crate) fn parse(words: &[&str]) -> Result<Self> {
        let mut options = Self {
            nodes: 3,
            families: vec![Family::V4],
            store: "etcd".to_owned(),
            images: Vec::new(),
            keep: false,
        };
        let mut words = words.iter();
        while let Some(word) = words.next() {
            let mut value =
                || words.next().copied().with_context(|| format!("{word} needs a value"));
            match *word {
                "--nodes" => {
                    let text = value()?;
                    options.nodes = match text.parse() {
                        Ok(number @ 1..=3) => number,
                        _ => bail!("--nodes {text}: expected 1, 2 or 3"),
                    };
                }
                "--store" => match value()? {
                    name @ ("etcd" | "quorate" | NO_STORE) => options.store = name.to_owned(),
                    other => bail!("--store {other}: expected etcd, quorate or none"),
                },
                "--image" => {
                    let file = value()?;
                    let path = std::fs::canonicalize(file)
                        .with_context(|| format!("--image {file}: cannot read it"))?;
                    options.images.push(path);
                }
                "--ip-families" => options.families = Family::parse_list(value()?)?,
                "--keep" => options.keep = true,
                other => bail!("unknown flag {other}; `kube-cluster help` lists them"),
            }
        }
        Ok(options)
    }
}

/// `kube-cluster up`: runs a cluster until Ctrl-C.
pub(crate) fn up(words: &[&str]) -> Result<()> {
    let options = Options::parse(words)?;
    let running = Running::start(&options)?;
    if options.store != NO_STORE {
        println!("export KUBECONFIG={}", running.kubeconfig().display());
    }
    println!("# Ctrl-C ends the cluster and removes it.");
    running.until_interrupted()
}

/// A running cluster. Dropping it stops the cluster and removes what it created.
#[derive(Debug)]
pub(crate) struct Running {
    dir: PathBuf,
    group: String,
    first: Child,
    keep: bool,
    signals: tokio::runtime::Runtime,
}

impl Running {
    /// Starts a cluster and waits until its nodes are ready.
    pub(crate) fn start(options: &Options) -> Result<Self> {
        check_requirements()?;
        // From here on Ctrl-C does not kill this process, so that it can stop the cluster first.
        let signals = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        signals.block_on(async { interruptions().map(drop) })?;
        cgroups::remove_abandoned()?;
        remove_abandoned()?;
        let pid = std::process::id();
        let dir = clusters().join(pid.to_string());
        ensure!(
            !dir.starts_with("/var") && !dir.starts_with("/run"),
            "{} is below /var or /run, over which a node mounts its own files; use a clone elsewhere",
            dir.display()
        );
        std::fs::create_dir_all(&dir)?;
        let group = cgroups::name(pid);
        let mut images = vec![pause_image()?];
        images.extend(options.images.iter().cloned());
        let plan = Plan {
            dir: dir.clone(),
            group: group.clone(),
            nodes: options.nodes,
            families: options.families.clone(),
            store: (options.store != NO_STORE).then(|| store(&options.store)).transpose()?,
            images,
        };
        let file = dir.join("plan.json");
        std::fs::write(&file, serde_json::to_vec_pretty(&plan)?)?;
        let first = first_process(&file)?;
        let mut running = Self { dir, group, first, keep: options.keep, signals };
        running.until_ready()?;
        let supervisor = first_child(running.first.id())?;
        std::fs::write(running.dir.join(SUPERVISOR_PID), supervisor.to_string())?;
        Ok(running)
    }

    /// The KUBECONFIG for kubectl and helm on this machine.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.dir.join("kubeconfig")
    }

    /// The directory of the cluster.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Waits for Ctrl-C or the exit of the cluster.
    pub(crate) fn until_interrupted(mut self) -> Result<()> {
        self.wait(|| false)
    }

    /// Runs `work` on a thread. Returns `None` if it is interrupted by Ctrl-C.
    pub(crate) fn run_interruptible<T: Send + 'static>(
        &mut self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<Option<T>> {
        let work = std::thread::spawn(work);
        self.wait(|| work.is_finished())?;
        if !work.is_finished() {
            return Ok(None);
        }
        let done = work.join().map_err(|_| anyhow::anyhow!("the task panicked"))?;
        Ok(Some(done))
    }

    fn until_ready(&mut self) -> Result<()> {
        let socket = self.dir.join(SOCKET);
        self.wait(|| socket.exists())?;
        ensure!(socket.exists(), "interrupted");
        Ok(())
    }

    /// Waits until `done` returns true or a signal arrives. Fails if the cluster exits.
    fn wait(&mut self, mut done: impl FnMut() -> bool) -> Result<()> {
        /// Short compared with human reaction times, and long enough to use little CPU time.
        const POLL_INTERVAL: Duration = Duration::from_millis(50);
        let first = &mut self.first;
        self.signals.block_on(async {
            let [mut interrupt, mut terminate, mut hangup] = interruptions()?;
            loop {
                tokio::select! {
                    _ = interrupt.recv() => return Ok(()),
                    _ = terminate.recv() => return Ok(()),
                    _ = hangup.recv() => return Ok(()),
                    () = tokio::time::sleep(POLL_INTERVAL) => {}
                }
                if done() {
                    return Ok(());
                }
                if let Some(status) = first.try_wait()? {
                    bail!("the cluster exited with {status}");
                }
            }
        })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // unshare kills the supervisor when it exits, and the kernel kills all other processes with
        // the supervisor.
        let _ = self.first.kill();
        let _ = self.first.wait();
        if let Err(error) = cgroups::clear(&self.group) {
            eprintln!("kube-cluster: {error:#}");
        }
        if self.keep {
            eprintln!("kube-cluster: the files are kept in {}", self.dir.display());
        } else if let Err(error) = std::fs::remove_dir_all(&self.dir) {
            eprintln!("kube-cluster: cannot remove {}: {error}", self.dir.display());
        }
    }
}

/// The signals that stop a cluster. After the first call they no longer kill this process.
fn interruptions() -> std::io::Result<[Signal; 3]> {
    Ok([
        signal(SignalKind::interrupt())?,
        signal(SignalKind::terminate())?,
        signal(SignalKind::hangup())?,
    ])
}

/// Removes the directories of clusters that were killed before they could do so.
fn remove_abandoned() -> Result<()> {
    for entry in std::fs::read_dir(clusters()).into_iter().flatten() {
        let path = entry?.path();
        let pid = path.file_name().unwrap_or_default();
        if !Path::new("/proc").join(pid).exists() {
            std::fs::remove_dir_all(&path)
                .with_context(|| format!("cannot remove {}", path.display()))?;
        }
    }
    Ok(())
}

/// Starts the supervisor. It is killed when this process exits for any reason, and does not receive
/// Ctrl-C from the terminal.
fn first_process(plan: &Path) -> Result<Child> {
    use std::os::unix::process::CommandExt as _;
    Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "unshare", "--mount", "--pid"])
        .args(["--fork", "--kill-child", "--mount-proc"])
        .arg(std::env::current_exe()?)
        .arg("supervise")
        .arg(plan)
        .stdin(std::process::Stdio::null())
        .process_group(0)
        .spawn()
        .context("cannot start the supervisor")
}

fn store(name: &str) -> Result<Store> {
    let program = match name {
        "etcd" => tool("etcd")?,
        _ => {
            let set = std::env::var_os("QUORATE_BIN").map(PathBuf::from);
            let program = set.unwrap_or_else(|| {
                let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or("target".into());
                workspace().join(target).join("release/quorate")
            });
            ensure!(
                program.exists(),
                "{} does not exist; run `make images`, or set QUORATE_BIN",
                program.display()
            );
            program
        }
    };
    let name = if name == "etcd" { "etcd" } else { "quorate" };
    Ok(Store { name: name.to_owned(), program })
}

fn pause_image() -> Result<PathBuf> {
    let file = workspace().join("target/images/pause-1.tar");
    ensure!(file.exists(), "{} does not exist; run `cargo xtask images pause`", file.display());
    Ok(file)
}

/// Checks for Linux, root and the required programs. Installs missing Debian packages, and prints
/// the command.
fn check_requirements() -> Result<()> {
    ensure!(
        cfg!(target_os = "linux"),
        "a Kubernetes cluster on one machine needs Linux namespaces, and this is not Linux"
    );
    let user = run(Command::new("id").arg("-u"))?;
    ensure!(
        user.trim() == "0",
        "namespaces, mounts and control groups need root, but the user ID is {}; run it with sudo",
        user.trim()
    );
    let _ = tools();
    let packages = missing();
    if packages.is_empty() {
        return Ok(());
    }
    let install = format!("apt-get install --no-install-recommends {}", packages.join(" "));
    ensure!(
        system("apt-get").is_some() && std::env::var_os("QUORATE_KUBE_NO_INSTALL").is_none(),
        "missing: {}; on Debian: {install}",
        packages.join(", ")
    );
    eprintln!("kube-cluster: {install}");
    run(Command::new("apt-get").args(["update", "-qq"]))?;
    run(Command::new("apt-get")
        .env("DEBIAN_FRONTEND", "noninteractive")
        .args(["install", "-y", "-qq", "--no-install-recommends"])
        .args(&packages))?;
    let remaining = missing();
    ensure!(remaining.is_empty(), "still missing: {}", remaining.join(", "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Options;

    #[test]
    fn parses_the_options() {
        let options = Options::parse(&["--nodes", "2", "--store", "quorate", "--keep"])
            .expect("the options are valid");
        assert_eq!(options.nodes, 2);
        assert_eq!(options.store, "quorate");
        assert!(options.keep);
        assert_eq!(Options::parse(&[]).expect("the options are valid").nodes, 3);
    }

    #[test]
    fn errors_name_the_option_and_the_expected_value() {
        let error_of = |words: &[&str]| {
            let error = Options::parse(words).expect_err("the options are invalid");
            format!("{error:#}")
        };
        assert_eq!(error_of(&["--nodes", "4"]), "--nodes 4: expected 1, 2 or 3");
        assert_eq!(error_of(&["--store", "zk"]), "--store zk: expected etcd, quorate or none");
        assert_eq!(error_of(&["--nodes"]), "--nodes needs a value");
        assert!(error_of(&["--image", "/nowhere.tar"]).contains("/nowhere.tar"));
        assert!(error_of(&["--colour"]).contains("unknown flag --colour"));
    }
}
