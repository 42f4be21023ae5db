//! `kubectl quorate report`: one archive with what a supporter needs to know about a cluster.
//!
//! ```text
//! objects.rs ─▶ redact.rs ─ removed values ─┐
//!                   │                       ▼
//! pods.rs: logs, metrics, explain ───▶ scrub.rs ─▶ archive.rs
//! ```
//!
//! The command is for a cluster that is broken, so each request may fail or hang. A failure becomes
//! a line of the report, and `requests.rs` keeps the time limit. Objects are plain JSON here, so that
//! one which the operator cannot parse is reported too.
//!
//! It never reads a Secret, a ConfigMap or a key of the store.

mod archive;
mod objects;
mod pods;
mod redact;
mod requests;
mod scrub;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use k8s_openapi::jiff::Timestamp;

use self::archive::Archive;
use self::objects::Objects;
use self::requests::Requests;
use crate::flags::{KubectlFlags, Login};
use crate::kubectl::Kubectl;
use crate::print;

#[derive(Debug, Args)]
pub(crate) struct Flags {
    name: String,
    /// The archive, which must not exist [default: quorate-report-NAME-TIME.tar.gz]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The time for the whole report, in seconds; one request gets a quarter of it
    #[arg(long, value_name = "SECONDS", default_value_t = 120, value_parser = cli::number(4..=3600_u64))]
    timeout: u64,
    /// The namespace of the operator [default: any that you may read]
    #[arg(long, value_name = "NAME")]
    operator_namespace: Option<String>,
    /// The labels of the operator's Pods
    #[arg(long, value_name = "LABELS", default_value = "app.kubernetes.io/name=quorate-operator")]
    operator_selector: String,
    #[command(flatten)]
    login: Login,
    #[command(flatten)]
    kubectl: KubectlFlags,
}

/// `kubectl quorate report NAME`
pub(crate) fn command(flags: &Flags) -> Result<()> {
    let name = &flags.name;
    // The name becomes a part of selectors and of a path.
    let is_allowed = |letter: char| matches!(letter, 'a'..='z' | '0'..='9' | '-' | '.');
    ensure!(
        name.chars().all(is_allowed) && name.starts_with(char::is_alphanumeric),
        "{name:?} is not the name of a cluster; `kubectl get quorateclusters` lists them"
    );
    let login = flags.login.with_password()?;
    let now = Timestamp::now();
    let title = format!("quorate-report-{name}-{}", now.strftime("%Y%m%d-%H%M%S"));
    let path = flags.file.clone().unwrap_or_else(|| format!("{title}.tar.gz").into());
    let mut archive = Archive::create(&path, title, now)?;
    let kubectl = Kubectl::with(flags.kubectl.given());
    let requests = Requests::new(kubectl, Duration::from_secs(flags.timeout));

    let objects = Objects::read(&requests, flags)?;
    let (files, scrubber) = redact::files(&objects);
    for (file, text) in files {
        archive.add(&file, &text)?;
    }
    for (file, text) in pods::collect(&requests, &objects, &scrubber, login.as_deref()) {
        archive.add(&file, &text)?;
    }
    let gaps = requests.into_gaps().into_iter().map(|gap| scrubber.line(&gap)).collect();
    let gaps = archive.finish(&format!("{}/{name}", objects.namespace), gaps)?;

    for gap in &gaps {
        eprintln!("not collected: {gap}");
    }
    print(&format!("wrote {}; look through it before you pass it on\n", path.display()))
}
