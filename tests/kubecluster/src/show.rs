//! The commands `show` and `test`: a Kubernetes cluster with Quorate's images, and on it either a
//! first QuorateCluster or the test scenarios.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use serde_json::json;

use crate::command::running_cluster;
use crate::kube::{Kube, archive};
use crate::launcher::{Options, Running};
use crate::process::tools;
use crate::scenarios::{self, VERSION};

/// The registry in the names of Quorate's images. The nodes of `kube-cluster up` have the images
/// already.
pub(crate) const REGISTRY: &str = "unpublished.invalid/quorate";

/// Time limit for three Pods, with the minimum healthy time between two of them.
const TIMEOUT: Duration = Duration::from_secs(180);

/// `kube-cluster show`.
pub(crate) fn show(words: &[&str]) -> Result<()> {
    let mut options = Options::parse(words)?;
    for name in ["quorate", "quorate-operator"] {
        options.images.push(archive(name, VERSION)?);
    }
    let mut running = Running::start(&options)?;
    let kube = kube_of(running.dir());
    let result = running.run_interruptible(move || first_cluster(&kube))?;
    let Some(result) = result else {
        return Ok(());
    };
    println!("{}", result?);
    println!("export KUBECONFIG={}", running.kubeconfig().display());
    let own = std::env::current_exe().context("cannot determine the path of this program")?;
    let programs = own.parent().context("this program has no parent directory")?;
    println!(
        "export PATH={}:{}:$PATH   # kubectl, helm, etcdctl, and the plugin",
        tools().display(),
        programs.display()
    );
    println!("kubectl get qc,qm,pods");
    println!("kubectl quorate status store");
    println!("# Ctrl-C ends the cluster and removes it.");
    running.until_interrupted()
}

fn first_cluster(kube: &Kube) -> Result<String> {
    kube.helm(&[
        "install",
        "quorate-operator",
        "charts/quorate-operator",
        "--namespace=quorate-system",
        "--create-namespace",
        "--wait",
        "--timeout=2m",
    ])?;
    kube.apply(&json!({
        "apiVersion": "quorate.dev/v1alpha1",
        "kind": "QuorateCluster",
        "metadata": { "name": "store", "namespace": "default" },
        "spec": { "replicas": 3, "version": VERSION, "storage": { "size": "1Gi" } },
    }))?;
    kube.wait_for_fields(
        &["qc", "store"],
        "{.status.conditions[?(@.type==\"Ready\")].status} {.status.readyReplicas}",
        "True 3",
        TIMEOUT,
    )?;
    kube.kubectl(&["get", "nodes,qc,qm,pods"])
}

/// `kube-cluster test`.
pub(crate) fn test(words: &[&str]) -> Result<()> {
    let mut registry = REGISTRY.to_owned();
    let mut kubeconfig = None;
    let mut secure = true;
    let mut is_short = false;
    let mut is_running = false;
    let mut flags = Vec::new();
    let mut selected = Vec::new();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        match *word {
            "--registry" => registry = (*words.next().context("--registry needs a value")?).into(),
            "--kubeconfig" => {
                kubeconfig = Some(words.next().context("--kubeconfig needs a value")?);
            }
            "--plain" => secure = false,
            "--short" => is_short = true,
            "--running" => is_running = true,
            "--keep" => flags.push(*word),
            flag if flag.starts_with('-') => {
                flags.push(flag);
                flags.extend(words.next());
            }
            name => selected.push(name.to_owned()),
        }
    }
    let selected = scenarios::select(&selected, is_short)?;
    if let Some(kubeconfig) = kubeconfig {
        let kube = Kube { kubeconfig: PathBuf::from(kubeconfig), nodes: None, registry };
        return scenarios::run(kube, secure, &selected);
    }
    if is_running {
        return scenarios::run(kube_of(&running_cluster()?), secure, &selected);
    }
    let mut options = Options::parse(&flags)?;
    let next = scenarios::next_version();
    for (name, tag) in [
        ("quorate", VERSION),
        ("quorate", &next),
        ("quorate-operator", VERSION),
        ("quorate-operator", &next),
        ("kube-cluster", VERSION),
    ] {
        options.images.push(archive(name, tag)?);
    }
    let mut running = Running::start(&options)?;
    let kube = kube_of(running.dir());
    match running.run_interruptible(move || scenarios::run(kube, secure, &selected))? {
        Some(result) => result,
        None => anyhow::bail!("interrupted"),
    }
}

fn kube_of(dir: &Path) -> Kube {
    Kube {
        kubeconfig: dir.join("kubeconfig"),
        nodes: Some(dir.to_path_buf()),
        registry: REGISTRY.to_owned(),
    }
}
