//! Runs the commands of docs/kubernetes/operations.md, docs/kubernetes/replace-members.md and docs/on-call/lost-quorum-on-kubernetes.md on one
//! cluster.

mod guides;

use testkit::pages::{self, Block, Shell};
use testkit::{Release, VERSION};

use crate::cluster::{Cluster, STEP};
use crate::operator::{Operator, Options};
use crate::plugin::User;
use crate::world::{World, whole, world};

const PAGES: [&str; 3] = [
    "kubernetes/operations.md",
    "kubernetes/replace-members.md",
    "on-call/lost-quorum-on-kubernetes.md",
];

/// Headings of the blocks that are run, in this order.
const ORDER: [&str; 7] = [
    "Create",
    "Scale",
    "Replace a healthy member",
    "Upgrade and change options",
    "Hibernate and wake",
    RECOVER,
    "Delete and adopt",
];

/// The mark of a block that the test runs.
const RUN: &str = "run";

/// Headings of the blocks that are also run in short runs; the first one creates the cluster.
const SHORT: [&str; 3] = ["Create", "Replace a healthy member", "Delete and adopt"];

/// The blocks of commands under the headings of [`ORDER`], in that order.
fn blocks() -> Vec<Block> {
    let mut all = PAGES.map(|page| pages::blocks_of(page, "sh")).concat();
    all.retain(|block| ORDER.contains(&block.heading.as_str()));
    all.sort_by_key(|block| ORDER.iter().position(|heading| *heading == block.heading));
    all
}

/// This section has two alternatives: with the plugin, and with kubectl only.
const RECOVER: &str = "Recover a lost quorum";

/// The cluster of the page.
struct DocumentedCluster {
    cluster: Cluster,
    shell: Shell,
    _operator: Operator,
}

impl DocumentedCluster {
    fn of(world: &'static World, word: &str) -> Self {
        // The same program as another image; `released::upgrade` has the programs of the releases.
        let earlier = Release::LATEST.version();
        world.kubelet.add_image(&format!("quorate:{earlier}"), testkit::quorate());
        let mut cluster = Cluster::planned(world, word);
        cluster.name = "orders".to_owned();
        let shell = User::of(world, &cluster.ns.name).shell("sh");
        let operator = Operator::start(world, &Options::of(&cluster.ns.name));
        Self { cluster, shell, _operator: operator }
    }

    /// Creates the cluster without the default delay of ten seconds for each step, and with the
    /// earlier version, because the page upgrades to the current one.
    fn create(&self, block: &str) {
        let without_delay =
            block.replace("\nspec:\n", "\nspec:\n  membership:\n    minHealthySeconds: 0\n");
        assert_ne!(block, without_delay, "the page's spec has changed");
        assert!(block.contains(VERSION), "the page's spec has another version");
        let output = self.shell.ok(&without_delay.replace(VERSION, Release::LATEST.version()), "");
        assert!(output.contains(": ready\n"), "{output}");
    }

    /// Marks the volumes of all members but one as lost; returns the cluster's ID.
    fn lose_all_but(&self, survivor: &str) -> String {
        let object = self.cluster.until_ready(3, STEP);
        for name in self.cluster.members() {
            if name != survivor {
                self.cluster.lose_volume(&name);
            }
        }
        self.cluster.until_waiting("QuorumLost", STEP);
        let id = object["status"]["clusterID"].as_str();
        id.expect("the status has a cluster ID").to_owned()
    }

    /// Loses the quorum, and runs one of the two alternatives. The plugin takes longer, and is only
    /// run in whole runs.
    fn recover(&self, block: &str) {
        let with_kubectl = block.contains("annotate");
        if !with_kubectl && !whole() {
            return;
        }
        // A member that is being replaced may be ready in the list and exit before it responds.
        self.cluster.until_ready(3, STEP);
        self.cluster.etcdctl().ok(&["put", "kept", block]);
        let before = self.cluster.status()["recovery"]["count"].as_u64().unwrap_or_default();
        let id = self.lose_all_but("orders-0");
        if with_kubectl {
            let (read_id, annotate) = block.split_once('\n').expect("the block has two commands");
            assert_eq!(self.shell.ok(read_id, ""), id);
            assert!(annotate.contains("CLUSTER_ID/orders-0"), "{annotate}");
            self.shell.ok(&annotate.replace("CLUSTER_ID", &id), "");
        } else {
            let output = self.shell.ok(block, &format!("orders-0\n{id}\n"));
            assert!(output.contains("orders is ready: 3 voters"), "{output}");
        }
        self.cluster.until("a recovery", STEP, |object| {
            object["status"]["recovery"]["count"] == before + 1
        });
        self.cluster.until_ready(3, STEP * 2);
        let kept = self.cluster.etcdctl().ok(&["get", "kept", "--print-value-only"]);
        assert_eq!(kept.trim(), block.trim());
    }
}

#[test]
fn the_commands_of_the_operations_page_work() {
    let test = "the_commands_of_the_operations_page_work";
    let Some(world) = world(test) else {
        return;
    };
    let all = blocks();
    let marked = all.iter().filter(|block| block.mark == RUN).count();
    let marks = PAGES.map(pages::read).concat().matches(&format!("<!-- {RUN} -->\n")).count();
    assert!(marked >= 7 && marked == marks, "{marks} marks, {marked} blocks");
    let alternatives = all.iter().filter(|block| block.heading == RECOVER);
    assert_eq!(alternatives.count(), 2, "{RECOVER}");
    let documented = DocumentedCluster::of(world, "page");
    for Block { heading, mark, text: block, .. } in &all {
        let heading = heading.as_str();
        if heading == RECOVER {
            documented.recover(block);
            continue;
        }
        if mark != RUN || !(whole() || SHORT.contains(&heading)) {
            continue;
        }
        if heading == "Create" {
            documented.create(block);
            continue;
        }
        let next = documented.cluster.status()["nextMember"].clone();
        let output = documented.shell.ok(block, "");
        match heading {
            "Replace a healthy member" => assert!(
                !output.contains("orders-1 ") && output.contains(&format!("orders-{next}")),
                "{output}"
            ),
            "Upgrade and change options" if block.contains(VERSION) => assert!(
                output.matches(&format!(" {VERSION} ")).count() == 3
                    && !output.contains(Release::LATEST.version()),
                "{output}"
            ),
            "Delete and adopt" => assert!(output.contains("data-orders-0"), "{output}"),
            _ => {}
        }
    }
    assert!(
        documented.cluster.object().is_null(),
        "the last commands of the page must delete the cluster"
    );
}
