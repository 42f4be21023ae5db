//! Tests of `kubectl quorate`, run through kubectl.
//!
//! There is no kubelet that could execute commands in a Pod, so these commands run on this machine,
//! where the members' addresses are local, and the port of a console needs no forwarding.
//! All other commands go to the real kubectl.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::PathBuf;
use std::process::{Command, Output};

use serde_json::{Value, json};
use testkit::eventually;
use testkit::pages::{Shell, output_with_input};

use crate::cluster::{Cluster, STEP, spec};
use crate::control::program;
use crate::operator::{Operator, Options};
use crate::world::{World, world};

/// The script that replaces `kubectl`. `REAL` stands for the path of kubectl, and `LOG` for a file
/// that gets a line for each command in a Pod.
const KUBECTL: &str = r#"#!/bin/sh
for word in "$@"; do
    if [ "$word" = exec ]; then
        echo "$*" >> LOG
        while [ "$1" != exec ]; do shift; done
        pod=$2
        volume=LOG-volume-$pod
        while [ "$1" != -- ]; do shift; done
        shift
        if [ "$1" = quorate-backup ]; then
            shift
            exec "TASKS/$(REAL get pod "$pod" --output=jsonpath={.metadata.uid})/exec" "$@"
        fi
        for argument; do
            shift
            case $argument in /var/lib/quorate/*) argument=$volume${argument#/var/lib/quorate};; esac
            set -- "$@" "$argument"
        done
        exec "$@"
    fi
    if [ "$word" = port-forward ] && grep -qs "quorate console" LOG; then
        for port; do :; done
        echo "Forwarding from 127.0.0.1$port -> ${port#:}"
        exit
    fi
done
exec REAL "$@"
"#;

/// A user of kubectl, with a `PATH` and a kubeconfig.
pub(crate) struct User {
    dir: PathBuf,
}

impl User {
    /// A user with this namespace in the kubeconfig.
    pub(crate) fn of(world: &World, namespace: &str) -> Self {
        let dir = world.dir().join(format!("user-{namespace}"));
        fs::create_dir_all(&dir).expect("the test directory is writable");
        let kubectl = KUBECTL
            .replace("REAL", &program("kubectl").display().to_string())
            .replace("TASKS", &world.kubelet.tasks_dir().display().to_string())
            .replace("LOG", &dir.join("log").display().to_string());
        fs::write(dir.join("kubectl"), kubectl).expect("the test directory is writable");
        fs::set_permissions(dir.join("kubectl"), fs::Permissions::from_mode(0o755))
            .expect("the file is accessible");
        let plugin = plugin();
        let links = [
            (testkit::quorate(), "quorate"),
            (plugin.clone(), "kubectl-quorate"),
            (plugin.with_file_name("kubectl_complete-quorate"), "kubectl_complete-quorate"),
        ];
        for (program, name) in links {
            assert!(program.exists(), "{} is not built", program.display());
            symlink(program, dir.join(name)).expect("the test directory is writable");
        }
        fs::copy(&world.control.kubeconfig, dir.join("config"))
            .expect("the kubeconfig can be copied");
        let user = Self { dir };
        let current = format!("--namespace={namespace}");
        user.ok(&["config", "set-context", "--current", &current]);
        user
    }

    fn variables(&self) -> [(&'static str, String); 2] {
        let dir = self.dir.display();
        let path = std::env::var("PATH").unwrap_or_default();
        [("PATH", format!("{dir}:{path}")), ("KUBECONFIG", format!("{dir}/config"))]
    }

    /// Runs kubectl with this standard input.
    pub(crate) fn run_with_input(&self, words: &[&str], input: &str) -> Output {
        let mut kubectl = Command::new(self.dir.join("kubectl"));
        output_with_input(kubectl.args(words).envs(self.variables()), input)
    }

    /// A shell of this user. A script ends at the first command that fails.
    pub(crate) fn shell(&self, program: &str) -> Shell {
        Shell::new(program, &["-eu"]).envs(self.variables())
    }

    pub(crate) fn ok(&self, words: &[&str]) -> String {
        let output = self.run_with_input(words, "");
        assert!(output.status.success(), "{words:?}: {}", stderr(&output));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs kubectl, which must fail with exit code 1. Returns the error.
    pub(crate) fn expect_error(&self, words: &[&str]) -> String {
        let output = self.run_with_input(words, "");
        assert_eq!(output.status.code(), Some(1), "{words:?}: {output:?}");
        stderr(&output)
    }

    /// The commands that were run in Pods.
    /// The path that a command in this Pod gets in place of that of its volume.
    pub(crate) fn volume_of(&self, pod: &str) -> PathBuf {
        self.dir.join(format!("log-volume-{pod}"))
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }
}

/// The standard error of a program.
pub(crate) fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

pub(crate) fn plugin() -> PathBuf {
    if let Some(path) = std::env::var_os("QUORATE_PLUGIN_BIN") {
        return path.into();
    }
    testkit::built("kubectl-quorate")
}

fn annotation(object: &Value) -> &Value {
    &object["metadata"]["annotations"]["quorate.dev/recover-from"]
}

#[test]
fn the_plugin_shows_rejected_changes_and_promotes_a_learner() {
    let Some(world) = world("the_plugin_shows_rejected_changes_and_promotes_a_learner") else {
        return;
    };
    let mut wanted = spec(1);
    wanted["membership"]["replaceFailedAfter"] = json!("0s");
    wanted["podDisruptionBudget"] = json!({"withoutTolerance": "Refuse"});
    let cluster = Cluster::create(world, "plugin", &wanted);
    let mut operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let user = User::of(world, &cluster.ns.name);
    cluster.until_ready(1, STEP);
    let output = user.ok(&["quorate", "status"]);
    let ready = format!("q, namespace {}: ready\n", cluster.ns.name);
    assert!(output.starts_with(&ready), "{output}");
    assert!(output.contains("1 voter, 1 healthy, 1 needed: tolerates no failure"), "{output}");
    // A note about the single voter.
    assert!(output.contains("    EvictionsRefused (for "), "{output}");

    // Errors and completion are those of kubectl.
    let output = user.expect_error(&["quorate", "status", "nothing"]);
    assert_eq!(
        output,
        "Error from server (NotFound): quorateclusters.quorate.dev \"nothing\" not found\n"
    );
    let completions = user.ok(&["__complete", "quorate", "status", ""]);
    assert_eq!(completions.lines().collect::<Vec<_>>(), ["q", ":4"]);
    // The completion script of the plugin itself, as run by bash.
    let completions = |words: &str| -> String {
        let text = format!(
            "source <(kubectl quorate completion bash)
            complete -p kubectl-quorate
            COMP_WORDS=({words}) COMP_CWORD=$(({}))
            _kubectl_quorate
            echo \"${{COMPREPLY[*]}}\"",
            words.split(' ').count() - 1
        );
        user.shell("bash").ok(&text, "")
    };
    let bound = "complete -F _kubectl_quorate kubectl-quorate\n";
    for (words, rest) in [
        ("kubectl-quorate stat", "status\n"),
        ("kubectl-quorate status ''", "q\n"),
        ("kubectl-quorate promote q q-", "\n"),
        ("kubectl-quorate completion ''", "bash zsh fish\n"),
    ] {
        assert_eq!(completions(words), format!("{bound}{rest}"), "{words}");
    }

    // The operator is killed between the creation of the learner's Pod and its promotion.
    cluster.scale(3);
    cluster.until("a learner with a Pod", STEP, |_| {
        cluster.list("pods").len() > 1
            && cluster.member_list().values().any(|(_, is_learner)| *is_learner)
    });
    operator.kill();
    let endpoints = format!("--endpoints={}:2379", cluster.address("q-0"));
    let promote = ["quorate", "promote", "q", "q-1", &endpoints];
    let output = eventually("a promotion", STEP, || {
        let output = user.run_with_input(&promote, "");
        // The leader promotes a learner that has caught up and has been healthy for two seconds.
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(stderr(&output))
        }
    });
    assert!(output.contains("is promoted: q has 2 voters"), "{output}");
    assert_eq!(user.expect_error(&promote), "error: q-1 is already a voter\n");
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let object = cluster.until_ready(3, STEP * 2);
    let id = object["status"]["clusterID"].as_str().expect("the value is a string").to_owned();

    // A voter is down, and the cluster is scaled up.
    world.kubelet.stop(&cluster.ns.name, "q-2");
    cluster.until("one unhealthy voter", STEP, |object| {
        object["status"]["quorum"]["healthyVoters"] == 2
    });
    cluster.scale(5);
    cluster.until("the rejection of the change", STEP, |object| {
        object["status"]["blocked"]["reason"] == "QuorumUnsafe"
    });
    let output = user.ok(&["quorate", "status", "q"]);
    for words in
        ["3 voters, 2 healthy, 2 needed: tolerates no failure", "blocked\n    QuorumUnsafe"]
    {
        assert!(output.contains(words), "{output}");
    }
    let row = output.lines().find(|line| line.trim_start().starts_with("q-2 "));
    assert!(row.is_some_and(|row| !row.contains("healthy")), "{output}");
    let status: Value = serde_json::from_str(&user.ok(&["quorate", "status", "q", "-ojson"]))
        .expect("the text is valid JSON");
    assert_eq!(status["clusters"][0]["clusterID"], id.as_str());
    assert_eq!(status["clusters"][0]["blocked"]["reason"], "QuorumUnsafe");

    // The members report the same if the command runs on one of them.
    let output = user.ok(&["quorate", "explain", "q"]);
    assert!(output.contains("3 voters, 2 healthy, 2 needed: tolerates no failure"), "{output}");
    assert!(output.contains("what looks wrong, and what to do"), "{output}");
    let log = user.log();
    let leader = cluster.status()["leader"].as_str().expect("the cluster has a leader").to_owned();
    assert!(log.contains(&format!("exec {leader} -c quorate -- quorate explain ")), "{log}");

    // With a quorum neither the plugin nor the operator starts a recovery.
    let recover = ["quorate", "recover", "q", "--survivor=q-0", "--cluster-id", &id];
    let output = user.expect_error(&recover);
    assert!(
        output.contains("the quorum of q is not reported as lost; nothing was changed"),
        "{output}"
    );
    assert!(annotation(&cluster.object()).is_null());
    let annotation_value = format!("quorate.dev/recover-from={id}/q-0");
    user.ok(&["annotate", "qc", "q", &annotation_value]);
    cluster.until("the removal of the annotation", STEP, |object| annotation(object).is_null());
    cluster.until_event("RecoveryRefused");
    operator.assert_permissions_suffice();
}
