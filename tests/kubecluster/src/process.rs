//! Finds and runs programs: those of `cargo xtask tools` and those of the system.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

/// Interval between two attempts of [`until`]. Most attempts start kubectl, which takes CPU time
/// from the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The root of the clone that contains this program or the working directory. It is searched at run
/// time and not compiled in, so that an image of this program is identical wherever it is built.
pub(crate) fn workspace() -> PathBuf {
    found().unwrap_or_else(|| PathBuf::from("."))
}

/// Fails outside a clone, which has the charts, images and tools, and in which the directories of
/// clusters are created.
pub(crate) fn need_workspace() -> Result<()> {
    ensure!(
        found().is_some(),
        "neither this program nor the working directory is in a clone of quorate (no {MARKER} found); \
         start it in a clone, which has the required charts, images and tools"
    );
    Ok(())
}

/// Exists only in a clone.
const MARKER: &str = "charts/quorate-operator";

fn found() -> Option<PathBuf> {
    let starts = [std::env::current_exe().ok(), std::env::current_dir().ok()];
    let mut ancestors = starts.iter().flatten().flat_map(|home| home.ancestors());
    ancestors.find(|folder| folder.join(MARKER).is_dir()).map(Path::to_path_buf)
}

/// The directory in which `cargo xtask tools` links its programs.
pub(crate) fn tools() -> PathBuf {
    std::env::var_os("QUORATE_TOOLS")
        .map_or_else(|| workspace().join("target/tools"), PathBuf::from)
}

/// The path of a program that `cargo xtask tools` builds.
pub(crate) fn tool(name: &str) -> Result<PathBuf> {
    let path = tools().join(name);
    ensure!(
        path.exists(),
        "{} does not exist; run `cargo xtask tools etcd kube helm kube-node kubeadm containerd coredns`",
        path.display()
    );
    Ok(path)
}

/// The path of a program of the system, searched on the PATH and in the directories for
/// administrators' programs.
pub(crate) fn system(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain(["/usr/sbin", "/sbin", "/usr/bin"].map(PathBuf::from))
        .map(|folder| folder.join(name))
        .find(|file| file.is_file())
}

/// Runs a program and returns its standard output. Fails if the program fails.
pub(crate) fn run(command: &mut Command) -> Result<String> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot start {command:?}"))?;
    if !output.status.success() {
        bail!("{command:?}: {}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// A background process with its log file.
#[derive(Debug)]
pub(crate) struct Process {
    pub name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts the process. Its output is appended to `<logs>/<name>.log`.
    pub(crate) fn start(name: &str, command: &mut Command, logs: &Path) -> Result<Self> {
        let log = logs.join(format!("{name}.log"));
        let file = File::options()
            .create(true)
            .append(true)
            .open(&log)
            .with_context(|| format!("cannot open {}", log.display()))?;
        let child = command
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()
            .with_context(|| format!("cannot start {name}: {command:?}"))?;
        Ok(Self { name: name.to_owned(), child, log })
    }

    /// The PID in the current namespace.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Fails with the end of the log if the process has exited.
    pub(crate) fn must_run(&mut self) -> Result<()> {
        if let Some(status) = self.child.try_wait()? {
            let text = std::fs::read(&self.log).unwrap_or_default();
            let text = String::from_utf8_lossy(&text);
            let lines: Vec<&str> = text.lines().collect();
            let tail = lines[lines.len().saturating_sub(15)..].join("\n");
            bail!("{} exited with {status}; end of {}:\n{tail}", self.name, self.log.display());
        }
        Ok(())
    }

    /// Kills the process and waits for its exit.
    pub(crate) fn kill(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Calls `check` for this long, and fails as soon as it fails. This shows that something does not
/// happen.
pub(crate) fn throughout(duration: Duration, mut check: impl FnMut() -> Result<()>) -> Result<()> {
    let end = Instant::now() + duration;
    while Instant::now() < end {
        check()?;
        std::thread::sleep(POLL_INTERVAL);
    }
    check()
}

/// Calls `attempt` until it succeeds. Fails with the last error after `timeout`.
pub(crate) fn until<T>(
    description: &str,
    timeout: Duration,
    mut attempt: impl FnMut() -> Result<T>,
) -> Result<T> {
    let end = Instant::now() + timeout;
    loop {
        match attempt() {
            Ok(value) => return Ok(value),
            Err(error) if Instant::now() >= end => {
                return Err(error).with_context(|| format!("no {description} after {timeout:?}"));
            }
            Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}
