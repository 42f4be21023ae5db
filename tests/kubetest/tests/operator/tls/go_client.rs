//! A long-running client of etcd's Go library, as kube-apiserver is one: `etcdctl watch`.
//!
//! It reads `ca.crt` once, and its own certificate for each connection. If it cannot connect again,
//! it retries without a message.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use testkit::eventually;

use crate::cluster::STEP;
use crate::control::program;

/// It is killed when dropped.
pub(super) struct GoClient {
    child: Child,
    output: PathBuf,
}

impl GoClient {
    /// Watches `key` at the members with these addresses, with the Secret that is mounted in `dir`.
    pub(super) fn start(addresses: &[String], dir: &Path, key: &str) -> Self {
        eventually("the mounted Secret", STEP, || {
            fs::metadata(dir.join("tls.key")).map_err(|error| error.to_string())
        });
        let endpoints = addresses.iter().map(|address| format!("https://{address}:2379"));
        let output = dir.with_extension("watch");
        let file = |path| File::create(path).expect("the test directory is writable");
        let child = Command::new(program("etcdctl"))
            .env("ETCDCTL_ENDPOINTS", endpoints.collect::<Vec<_>>().join(","))
            .env("ETCDCTL_CACERT", dir.join("ca.crt"))
            .env("ETCDCTL_CERT", dir.join("tls.crt"))
            .env("ETCDCTL_KEY", dir.join("tls.key"))
            .args(["--dial-timeout=60s", "watch", key])
            .stdout(file(output.clone()))
            .stderr(file(output.with_extension("log")))
            .spawn();
        let child = child.expect("etcdctl can be started");
        Self { child, output }
    }

    /// Waits for an event that the client has not received before this call.
    pub(super) fn until_next_event(&self, step: &str) {
        let size = || fs::metadata(&self.output).map_or(0, |file| file.len());
        let before = size();
        eventually(&format!("{step}: an event at the Go client"), STEP, || {
            let log = || fs::read_to_string(self.output.with_extension("log"));
            (size() > before)
                .then_some(())
                .ok_or_else(|| format!("none; its log: {}", log().unwrap_or_default()))
        });
    }
}

impl Drop for GoClient {
    fn drop(&mut self) {
        // The process may have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
