//! `kubeadm`: runs kubeadm itself on three nodes, with the commands of docs/machines/kubeadm.md.
//!
//! ```text
//! node1, node2, node3, each with:   kubelet ─▶ API server ─▶ member ◀─▶ the other members
//!                                                            /var/lib/etcd: ext4 on a loop device
//! ```
//!
//! kubeadm writes the manifests and certificates, so each API server has only the member of its own
//! node. The stages run in a fixed order, and the first failure ends the run. `init_with_etcd` and
//! `init` begin with empty nodes; the others need the cluster that one of them has created.

mod hung_disk;
mod machine;
mod manual;
mod procedures;
mod traffic;

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context as _, Result, bail};

use self::hung_disk::Freezer;
use self::machine::Machine;
use crate::command::running_cluster;
use crate::launcher::{NO_STORE, Options, Running};

/// The nodes on which the stages run.
struct Test {
    machines: [Machine; 3],
    freezer: Arc<Freezer>,
}

struct Stage {
    name: &'static str,
    /// Returns what it has observed.
    run: fn(&Test) -> Result<String>,
}

const STAGES: &[Stage] = &[
    Stage { name: "init_with_etcd", run: procedures::init_with_etcd },
    Stage { name: "exchange", run: procedures::exchange },
    Stage { name: "upgrade_without_settings", run: procedures::upgrade_without_settings },
    Stage { name: "go_back", run: procedures::go_back },
    Stage { name: "init", run: procedures::init },
    Stage { name: "hang_follower", run: hung_disk::hang_follower },
    Stage { name: "hang_leader", run: hung_disk::hang_leader },
    Stage { name: "renew", run: procedures::renew },
    Stage { name: "upgrade", run: procedures::upgrade },
    Stage { name: "restore", run: procedures::restore },
];

/// `kube-cluster kubeadm`.
pub(crate) fn command(words: &[&str]) -> Result<()> {
    let names: Vec<&str> = STAGES.iter().map(|stage| stage.name).collect();
    if words.contains(&"--help") {
        println!("The stages, in their order: {}", names.join(", "));
        return Ok(());
    }
    let (flags, chosen): (Vec<&str>, Vec<&str>) =
        words.iter().partition(|word| ["--keep", "--running"].contains(word));
    if let Some(unknown) = chosen.iter().find(|name| !names.contains(name)) {
        bail!("unknown stage {unknown:?}, expected {}", names.join(", "));
    }
    let stages: Vec<&Stage> =
        STAGES.iter().filter(|stage| chosen.is_empty() || chosen.contains(&stage.name)).collect();
    let freezer = Arc::new(Freezer::default());
    if flags.contains(&"--running") {
        return run(&running_cluster()?, freezer, &stages);
    }
    let options = Options::parse(&[&["--store", NO_STORE], &flags[..]].concat())?;
    let mut running = Running::start(&options)?;
    let dir = running.dir().to_owned();
    let shared = Arc::clone(&freezer);
    let result = running.run_interruptible(move || run(&dir, shared, &stages));
    // After Ctrl-C a disk may be frozen, and its member could not be killed.
    freezer.thaw()?;
    result?.context("interrupted")?
}

fn run(dir: &Path, freezer: Arc<Freezer>, stages: &[&Stage]) -> Result<()> {
    let test = Test { machines: [1, 2, 3].map(|number| Machine::new(number, dir)), freezer };
    let start = Instant::now();
    for stage in stages {
        let stage_start = Instant::now();
        let result = (stage.run)(&test);
        let seconds = stage_start.elapsed().as_secs_f64();
        match result {
            Ok(note) => println!("ok   {} ({seconds:.1} s) {note}", stage.name),
            Err(error) => {
                println!("FAIL {} ({seconds:.1} s): {error:#}", stage.name);
                bail!("{} failed; --keep keeps the logs of the nodes and Pods", stage.name);
            }
        }
    }
    println!("{} passed in {:.0} s", stages.len(), start.elapsed().as_secs_f64());
    Ok(())
}
