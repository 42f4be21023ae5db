//! A real kube-apiserver and its controller manager on a cluster, with no nodes and no clients.
//!
//! Both have their default settings, except for credentials and ports.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use api::etcdserverpb::{RangeRequest, RangeResponse};
use bench::load::{self, Access};
use bench::methods::RANGE;
use client::Security;
use local::cluster::{Member, free_block};
use rcgen::{KeyPair, PublicKeyData as _};
use serde_json::json;

pub(super) const API_SERVER: &str = "kube-apiserver";
pub(super) const CONTROLLER_MANAGER: &str = "kube-controller-manager";

/// Time until each of the two must be ready.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(200);
/// Time in which the controllers create their objects after the first one.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// The controller manager creates this object when its controllers run.
const FIRST_OBJECT: &str = "/registry/serviceaccounts/default/default";

/// The two processes. Dropping it kills them.
pub(crate) struct ControlPlane {
    /// The address of the API server, and its `--token-auth-file`.
    pub(crate) url: String,
    pub(crate) tokens: String,
    processes: Vec<Member>,
    tools: PathBuf,
    dir: PathBuf,
}

impl ControlPlane {
    /// Starts both with their files in `dir` and a port from `first_port` up, and waits until they
    /// are idle.
    pub(crate) fn start(
        tools: &Path,
        dir: &Path,
        first_port: u16,
        endpoints: &[String],
        server_flags: &[&str],
    ) -> Result<Self> {
        let port = free_block(first_port, 1)?;
        let server = format!("https://127.0.0.1:{port}");
        let mut this = Self {
            url: server.clone(),
            tokens: String::new(),
            processes: Vec::new(),
            tools: tools.to_owned(),
            dir: dir.to_owned(),
        };
        let pair = KeyPair::generate()?;
        let public_key = pem::Pem::new("PUBLIC KEY", pair.subject_public_key_info());
        let public_key = this.write("service-account.pub", &pem::encode(&public_key))?;
        let key = pem::Pem::new("PRIVATE KEY", pair.serialize_der());
        let key = this.write("service-account.key", &pem::encode(&key))?;
        // Other users of the machine can reach the port, so the token must be random.
        let token = KeyPair::generate()?;
        let token = token.public_key_raw().iter();
        let token: String = token.map(|byte| format!("{byte:02x}")).collect();
        let tokens = this.write("tokens.csv", &format!("{token},bench,bench,system:masters\n"))?;
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "bench", "cluster": {"server": server, "insecure-skip-tls-verify": true}}],
            "users": [{"name": "bench", "user": {"token": token}}],
            "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "bench"}}],
            "current-context": "bench",
        });
        let kubeconfig = this.write("kubeconfig", &kubeconfig.to_string())?;

        let mut flags = vec![
            format!("--etcd-servers=http://{}", endpoints.join(",http://")),
            "--bind-address=127.0.0.1".to_owned(),
            format!("--secure-port={port}"),
            // Only stored, in an object that rejects loopback; it is reserved for documentation.
            "--advertise-address=192.0.2.1".to_owned(),
            format!("--cert-dir={}", dir.display()),
            format!("--token-auth-file={tokens}"),
            "--authorization-mode=RBAC".to_owned(),
            "--service-account-issuer=https://kubernetes.default.svc".to_owned(),
            format!("--service-account-key-file={public_key}"),
            format!("--service-account-signing-key-file={key}"),
            "--service-cluster-ip-range=10.96.0.0/16".to_owned(),
        ];
        flags.extend(server_flags.iter().map(|flag| (*flag).to_owned()));
        this.tokens = tokens;
        this.launch(API_SERVER, flags, async || is_ready(&server).await)?;
        let flags = vec![
            format!("--kubeconfig={kubeconfig}"),
            format!("--service-account-private-key-file={key}"),
            format!("--root-ca-file={}", dir.join("apiserver.crt").display()),
            format!("--flex-volume-plugin-dir={}", dir.join("plugins").display()),
            "--secure-port=0".to_owned(),
        ];
        this.launch(CONTROLLER_MANAGER, flags, async || has_first_object(endpoints).await)?;
        std::thread::sleep(SETTLE_TIME);
        Ok(this)
    }

    /// Returns an error with the end of its log if a process has exited.
    pub(crate) fn check_running(&mut self) -> Result<()> {
        for process in &mut self.processes {
            if let Some(end) = process.ended()? {
                bail!("{end}");
            }
        }
        Ok(())
    }

    /// Returns the path of the file.
    fn write(&self, name: &str, text: &str) -> Result<String> {
        let file = self.dir.join(name);
        std::fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
        Ok(file.display().to_string())
    }

    /// Starts a program and waits until `ready` succeeds.
    fn launch(
        &mut self,
        name: &str,
        flags: Vec<String>,
        ready: impl AsyncFn() -> Result<()>,
    ) -> Result<()> {
        let mut process = Member::new(name, self.tools.join(name), flags, &self.dir);
        process.start()?;
        self.processes.push(process);
        let runtime = load::runtime()?;
        let start = Instant::now();
        loop {
            let attempt = async { tokio::time::timeout(load::CONNECT_TIMEOUT, ready()).await? };
            let Err(error) = runtime.block_on(attempt) else {
                return Ok(());
            };
            self.check_running()?;
            ensure!(
                start.elapsed() < START_TIMEOUT,
                "{name} is not ready after {START_TIMEOUT:?}: {error:#}"
            );
            std::thread::sleep(POLL);
        }
    }
}

async fn is_ready(server: &str) -> Result<()> {
    // The API server signs its own certificate.
    let security = Security::new(None, None, None, true)?;
    let status = client::get(server, &security, "/readyz").await?.status;
    ensure!(status == 200, "/readyz returns the status {status}");
    Ok(())
}

async fn has_first_object(endpoints: &[String]) -> Result<()> {
    let request = RangeRequest { key: FIRST_OBJECT.into(), ..Default::default() };
    let mut connection = load::connect(endpoints, &Access::default(), 1).await?.remove(0);
    let response: RangeResponse = connection.unary(RANGE, &request).await?;
    ensure!(response.count > 0, "{FIRST_OBJECT} does not exist");
    Ok(())
}
