//! Runs the commands of docs/operations.md, docs/replace-members.md and docs/quorum-loss.md on one
//! cluster.

mod guides;

use crate::cluster::{Cluster, STEP};
use crate::operator::{Operator, Options};
use crate::plugin::User;
use crate::world::{World, whole, world};

const PAGES: [&str; 3] = [
    include_str!("../../../../docs/operations.md"),
    include_str!("../../../../docs/replace-members.md"),
    include_str!("../../../../docs/quorum-loss.md"),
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

/// The start of a block of commands, and the mark of a block that the test runs.
const COMMANDS: &str = "```sh\n";
const RUN: &str = "<!-- run -->\n";

/// Headings of the blocks that are also run in short runs; the first one creates the cluster.
const SHORT: [&str; 3] = ["Create", "Replace a healthy member", "Delete and adopt"];

/// The blocks of commands under the headings of [`ORDER`], in that order, each with its heading and
/// whether it has the mark.
fn blocks() -> Vec<(&'static str, &'static str, bool)> {
    let mut all = Vec::new();
    for section in PAGES.iter().flat_map(|page| page.split("\n## ").skip(1)) {
        let (heading, text) = section.split_once('\n').expect("a heading ends with a newline");
        let mut parts = text.split(COMMANDS);
        let mut before = parts.next().unwrap_or_default();
        for part in parts {
            let (block, after) = part.split_once("```").expect("a block ends");
            all.push((heading, block, before.ends_with(RUN)));
            before = after;
        }
    }
    all.retain(|(heading, ..)| ORDER.contains(heading));
    all.sort_by_key(|(heading, ..)| ORDER.iter().position(|other| other == heading));
    all
}

/// The block with this number under a heading.
fn block(heading: &str, number: usize) -> &'static str {
    let blocks = blocks();
    let mut under_heading = blocks.iter().filter(|(other, ..)| *other == heading);
    let (_, block, _) = under_heading
        .nth(number)
        .unwrap_or_else(|| panic!("no block {number} of commands under {heading:?}"));
    block
}

/// This section has two alternatives: with the plugin, and with kubectl only.
const RECOVER: &str = "Recover a lost quorum";

/// The cluster of the page.
struct DocumentedCluster {
    cluster: Cluster,
    user: User,
    _operator: Operator,
}

impl DocumentedCluster {
    fn of(world: &'static World, word: &str) -> Self {
        // The page upgrades to this version: the same program as another image.
        world.kubelet.add_image("quorate:0.2.0", testkit::quorate());
        let mut cluster = Cluster::planned(world, word);
        cluster.name = "orders".to_owned();
        let user = User::of(world, &cluster.ns.name);
        let operator = Operator::start(world, &Options::of(&cluster.ns.name));
        Self { cluster, user, _operator: operator }
    }

    /// Runs a block, which must succeed; returns its output.
    fn run(&self, text: &str, answers: &str) -> String {
        let output = self.user.shell("sh", text, answers);
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{text}\n{stdout}{stderr}");
        stdout
    }

    /// Creates the cluster without the default delay of ten seconds for each step.
    fn create(&self) {
        let block = block("Create", 0);
        let without_delay =
            block.replace("\nspec:\n", "\nspec:\n  membership:\n    minHealthySeconds: 0\n");
        assert_ne!(block, without_delay, "the page's spec has changed");
        let output = self.run(&without_delay, "");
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
            assert_eq!(self.run(read_id, ""), id);
            assert!(annotate.contains("CLUSTER_ID/orders-0"), "{annotate}");
            self.run(&annotate.replace("CLUSTER_ID", &id), "");
        } else {
            let output = self.run(block, &format!("orders-0\n{id}\n"));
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
    let marked = all.iter().filter(|(_, _, run)| *run).count();
    let marks = PAGES.concat().matches(RUN).count();
    assert!(marked >= 7 && marked == marks, "{marks} marks, {marked} blocks");
    let alternatives = all.iter().filter(|(heading, ..)| *heading == RECOVER);
    assert_eq!(alternatives.count(), 2, "{RECOVER}");
    let documented = DocumentedCluster::of(world, "page");
    for (heading, block, run) in all {
        if heading == RECOVER {
            documented.recover(block);
            continue;
        }
        if !run || !(whole() || SHORT.contains(&heading)) {
            continue;
        }
        if heading == "Create" {
            documented.create();
            continue;
        }
        let next = documented.cluster.status()["nextMember"].clone();
        let output = documented.run(block, "");
        match heading {
            "Replace a healthy member" => assert!(
                !output.contains("orders-1 ") && output.contains(&format!("orders-{next}")),
                "{output}"
            ),
            "Upgrade and change options" if block.contains("0.2.0") => assert!(
                output.matches(" 0.2.0 ").count() == 3 && !output.contains("0.1.0"),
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
