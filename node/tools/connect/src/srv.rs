//! Client endpoints from DNS SRV records, for `--discovery-srv`.

use anyhow::{Context as _, Result, ensure};

/// The services with the schemes of their endpoints. The first is the one with TLS.
const SERVICES: [(&str, &str); 2] = [("etcd-client-ssl", "https"), ("etcd-client", "http")];

/// The records to look up.
pub(crate) struct Service {
    pub(crate) domain: String,
    pub(crate) suffix: Option<String>,
    pub(crate) needs_tls: bool,
}

impl Service {
    /// The URLs of all records; at least one. This blocks, and must not be called by a task.
    pub(crate) fn endpoints(&self) -> Result<Vec<String>> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("cannot create the tokio runtime")?;
        let suffix = self.suffix.as_ref();
        let suffix = suffix.map_or(String::new(), |suffix| format!("-{suffix}"));
        let mut endpoints = Vec::new();
        let mut errors = Vec::new();
        for (service, scheme) in SERVICES.iter().take(if self.needs_tls { 1 } else { 2 }) {
            let name = format!("_{service}{suffix}._tcp.{}", self.domain);
            let url = |target: &dns::Target| format!("{scheme}://{}:{}", target.host, target.port);
            match runtime.block_on(dns::lookup_srv(&name)) {
                Ok(targets) => endpoints.extend(targets.iter().map(url)),
                Err(error) => errors.push(format!("{name}: {error}")),
            }
        }
        ensure!(
            !endpoints.is_empty(),
            "--discovery-srv finds no endpoint ({}); correct the domain or its records, or set --endpoints",
            errors.join("; ")
        );
        Ok(endpoints)
    }
}
