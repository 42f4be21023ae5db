//! Access to a Kubernetes cluster as administrator: kubectl, helm and a KUBECONFIG, and on clusters
//! of `kube-cluster up` also node failures.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use crate::command::send;
use crate::process::{run, tool, tools, until, workspace};

/// A Kubernetes cluster for the scenarios.
#[derive(Debug, Clone)]
pub(crate) struct Kube {
    /// The KUBECONFIG of the cluster.
    pub kubeconfig: PathBuf,
    /// Directory of the cluster, if `kube-cluster up` started it. Only then the scenarios can
    /// inject node failures.
    pub nodes: Option<PathBuf>,
    /// Registry and prefix of Quorate's images.
    pub registry: String,
}

impl Kube {
    /// Runs kubectl and returns its output. Fails if kubectl fails.
    pub(crate) fn kubectl(&self, words: &[&str]) -> Result<String> {
        run(self.command("kubectl")?.args(words))
    }

    /// Runs helm and returns its output. Fails if helm fails.
    pub(crate) fn helm(&self, words: &[&str]) -> Result<String> {
        let home = workspace().join("target/kube-helm");
        run(self
            .command("helm")?
            .args(words)
            // Do not use the helm configuration of the user.
            .env("HELM_CACHE_HOME", home.join("cache"))
            .env("HELM_CONFIG_HOME", home.join("config"))
            .env("HELM_DATA_HOME", home.join("data"))
            .current_dir(workspace()))
    }

    /// Runs `kubectl quorate` with the plugin next to this program, and returns its standard
    /// output.
    pub(crate) fn plugin(&self, words: &[&str]) -> Result<String> {
        run(&mut self.plugin_command(words)?)
    }

    /// The command `kubectl quorate`, not started.
    pub(crate) fn plugin_command(&self, words: &[&str]) -> Result<Command> {
        let program =
            std::env::current_exe().context("cannot determine the path of this program")?;
        let plugin = program.with_file_name("kubectl-quorate");
        ensure!(
            plugin.exists(),
            "{} does not exist; `cargo build -p kubectl-quorate` builds it",
            plugin.display()
        );
        let path = std::env::var_os("PATH").unwrap_or_default();
        let folders = [plugin.with_file_name(""), tools()];
        let folders = folders.into_iter().chain(std::env::split_paths(&path));
        let mut command = self.command("kubectl")?;
        command.arg("quorate").args(words).env("PATH", std::env::join_paths(folders)?);
        Ok(command)
    }

    fn command(&self, program: &str) -> Result<Command> {
        let mut command = Command::new(tool(program)?);
        command.env("KUBECONFIG", &self.kubeconfig);
        Ok(command)
    }

    /// Runs `kubectl get` and returns the JSON output.
    pub(crate) fn get(&self, words: &[&str]) -> Result<Value> {
        let words = [&["get", "-o", "json"], words].concat();
        Ok(serde_json::from_str(&self.kubectl(&words)?)?)
    }

    /// Runs `kubectl apply`.
    pub(crate) fn apply(&self, object: &Value) -> Result<()> {
        let words = ["apply", "--server-side", "--force-conflicts", "-f", "-"];
        self.send(&words, object)
    }

    /// Creates an object through a raw API path, for requests without a kubectl command.
    pub(crate) fn create_raw(&self, path: &str, object: &Value) -> Result<()> {
        self.send(&["create", "--raw", path, "-f", "-"], object)
    }

    fn send(&self, words: &[&str], object: &Value) -> Result<()> {
        let mut child = self
            .command("kubectl")?
            .args(words)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()?;
        child
            .stdin
            .take()
            .context("the process has no pipe")?
            .write_all(object.to_string().as_bytes())?;
        let output = child.wait_with_output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(())
    }

    /// Sends a command for a node to the supervisor: `kill node1`, …
    pub(crate) fn node(&self, words: &[&str]) -> Result<String> {
        let dir = self.nodes.as_deref().context("this cluster does not support node failures")?;
        send(dir, words)
    }

    /// Waits until a field of an object, or several joined by spaces, has the expected value.
    pub(crate) fn wait_for_fields(
        &self,
        object: &[&str],
        fields: &str,
        expected: &str,
        timeout: Duration,
    ) -> Result<()> {
        let path = format!("jsonpath={fields}");
        let words = [&["get"], object, &["-o", &path]].concat();
        until(&format!("{expected:?}"), timeout, || {
            let output = self.kubectl(&words)?;
            if output.trim() != expected {
                bail!("kubectl {} returns {output:?}", words.join(" "));
            }
            Ok(())
        })
    }
}

/// The tag of the image `etcd` for this version of Quorate. It begins with the pinned version of etcd.
pub(crate) fn etcd_tag(version: &str) -> Result<String> {
    let module = include_str!("../../tools/etcd/go.mod");
    let mut pins = module.split_whitespace().skip_while(|word| !word.contains("/etcd/api/"));
    let etcd_version = pins.nth(1).context("the module has no version of etcd")?;
    Ok(format!("{}-quorate.{version}", etcd_version.trim_start_matches('v')))
}

/// The image archive that `cargo xtask images` writes.
pub(crate) fn archive(name: &str, tag: &str) -> Result<PathBuf> {
    let file = workspace().join(format!("target/images/{name}-{tag}.tar"));
    ensure!(
        file.exists(),
        "{} does not exist; `make test-kube`, `test-kubeadm` or `run-kube` builds it",
        file.display()
    );
    Ok(file)
}
