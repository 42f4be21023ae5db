//! The charts, with the real helm and API server: lint, render, install, upgrade, uninstall.
//!
//! No Pod of the operator runs here, since no controller creates Pods of a Deployment. The tests
//! validate such a Pod by a dry run, and check what its ServiceAccount may do.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use testkit::{report_skipped_test, tool};

use crate::operator::{Operator, Options};
use crate::world::{Ns, World, workspace, world};

mod availability;
mod backups;
mod crd_deletion;
mod image_policy;
mod plain_manifests;
mod released_values;
pub(crate) mod switches;
mod user_roles;

/// Time for a controller to process a change.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The control plane, if helm is available too. If a program is missing, this returns `None`, and
/// the test is skipped.
pub(crate) fn world_with_helm(test: &str) -> Option<&'static World> {
    if tool("helm").is_none() {
        report_skipped_test(test, "helm is missing; run `make tools`");
        return None;
    }
    world(test)
}

pub(crate) fn chart(name: &str) -> PathBuf {
    workspace().join("charts").join(name)
}

/// Runs helm. Returns its output, including warnings, or its error.
fn helm(world: &World, words: &[&str]) -> Result<String, String> {
    let home = world.dir().join("helm");
    let output = Command::new(crate::control::program("helm"))
        .arg("--kubeconfig")
        .arg(&world.control.kubeconfig)
        .args(words)
        .env("HELM_CACHE_HOME", home.join("cache"))
        .env("HELM_CONFIG_HOME", home.join("config"))
        .env("HELM_DATA_HOME", home.join("data"))
        .stdin(Stdio::null())
        .output()
        .expect("helm can be started");
    stdout_or_stderr(&output)
}

fn stdout_or_stderr(output: &Output) -> Result<String, String> {
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

pub(crate) fn ok(world: &World, words: &[&str]) -> String {
    helm(world, words).unwrap_or_else(|error| panic!("helm {words:?}: {error}"))
}

/// Runs kubectl with this standard input.
fn kubectl(world: &World, words: &[&str], input: &str) -> Result<String, String> {
    let mut child = Command::new(crate::control::program("kubectl"))
        .arg("--kubeconfig")
        .arg(&world.control.kubeconfig)
        .args(words)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("kubectl can be started");
    let mut stdin = child.stdin.take().expect("the pipe exists");
    stdin.write_all(input.as_bytes()).expect("kubectl reads its input");
    drop(stdin);
    stdout_or_stderr(&child.wait_with_output().expect("the child process exists"))
}

/// A namespace with the Pod security level `restricted`.
fn restricted(world: &'static World, word: &str) -> Ns {
    let namespace = Ns::new(world, word);
    let level = "pod-security.kubernetes.io/enforce=restricted";
    world.kubectl(&["label", "namespace", &namespace.name, level]);
    namespace
}

/// Installs the release `quorate-operator` for its own namespace, with further values.
fn install_for_namespace(world: &World, n: &str, values: &[&str]) -> String {
    let path = chart("quorate-operator").display().to_string();
    let own = format!("--set=watchNamespace={n},crds.install=false");
    let install = ["install", "quorate-operator", &path, "-n", n, &own, WITHOUT_POLICY];
    ok(world, &[&install, values].concat())
}

/// The Pod template of the Deployment `quorate-operator`.
fn pod_template(world: &World, n: &str) -> Value {
    let template = "--output=jsonpath={.spec.template}";
    let text = world.kubectl(&["-n", n, "get", "deployment", "quorate-operator", template]);
    serde_json::from_str(&text).expect("kubectl prints JSON")
}

/// Starts the operator with the ServiceAccount, the flags and the variables of that Deployment, on a node
/// with the name of the namespace. It watches only this namespace, because the others belong to other
/// tests.
fn start_replica(world: &World, n: &str, more_flags: &[&str]) -> Operator {
    let pod = &pod_template(world, n)["spec"];
    let container = &pod["containers"][0];
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let mut flags: Vec<_> = container["args"].as_array().expect("flags").iter().map(text).collect();
    flags.retain(|flag| !flag.starts_with("--metrics-bind-address"));
    for variable in container["env"].as_array().expect("variables") {
        let is_node = variable["valueFrom"]["fieldRef"]["fieldPath"] == "spec.nodeName";
        if let Some(name) = text(&variable["name"]).strip_prefix("QUORATE_OWN_") {
            let value = if is_node { n.to_owned() } else { text(&variable["value"]) };
            flags.push(format!("--own-{}={value}", name.to_lowercase().replace('_', "-")));
        }
    }
    flags.extend(more_flags.iter().map(|flag| (*flag).to_owned()));
    let account = Some((n.to_owned(), text(&pod["serviceAccountName"])));
    Operator::start(world, &Options { flags, account, ..Options::of(n) })
}

/// Values of the operator's chart that change its objects. Those that need
/// CustomResourceDefinitions of other projects are only rendered.
const RENDERED_VALUES: [(&[&str], bool); 6] = [
    (&[], true),
    (
        &[
            "replicas=3",
            "podLabels.team=a",
            "podAnnotations.note=a",
            "nodeSelector.disk=fast",
            "tolerations[0].operator=Exists",
            "affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight=1",
            "affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].preference.matchExpressions[0].key=disk",
            "affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].preference.matchExpressions[0].operator=Exists",
            "priorityClassName=system-cluster-critical",
            "serviceAccount.name=other",
            "serviceAccount.annotations.role=a",
            "nameOverride=ops",
            "log.format=text",
            "image.pullPolicy=Always",
            "metrics.service.port=9090",
        ],
        true,
    ),
    (&["watchNamespace=shop", "rbac.clusterReads=false", "crds.install=false"], true),
    (
        &[
            "dashboard.enabled=true",
            "image.tag=1.2.3",
            "image.pullSecrets={a,b}",
            "extraArgs={--concurrency=2}",
        ],
        true,
    ),
    (
        &[
            "networkPolicy.enabled=false",
            "deletionPolicy.enabled=false",
            "metrics.service.enabled=false",
            "serviceAccount.create=false",
            "rbac.create=false",
        ],
        true,
    ),
    (&["metrics.serviceMonitor.enabled=true", "watchNamespace=shop"], false),
];

#[test]
fn charts_render_with_all_values() {
    let Some(world) = world_with_helm("charts_render_with_all_values") else {
        return;
    };
    let namespace = Ns::new(world, "values");
    let n = namespace.name.as_str();
    for name in ["quorate-operator", "quorate"] {
        let path = chart(name);
        ok(world, &["lint", "--strict", path.to_str().expect("the path is valid UTF-8")]);
    }
    let path = chart("quorate-operator");
    let path = path.to_str().expect("the path is valid UTF-8");
    world.kubectl(&["create", "namespace", "shop"]);
    for (switches, is_applied) in RENDERED_VALUES {
        let set: Vec<String> = switches.iter().map(|switch| format!("--set={switch}")).collect();
        let mut words = vec!["template", "q", path, "-n", n];
        words.extend(set.iter().map(String::as_str));
        let rendered = ok(world, &words);
        if is_applied {
            let apply = [
                "apply",
                "--server-side",
                "--force-conflicts",
                "--dry-run=server",
                "--warnings-as-errors",
                "-f",
                "-",
            ];
            kubectl(world, &apply, &rendered)
                .unwrap_or_else(|error| panic!("{switches:?}: {error}"));
        } else {
            assert!(rendered.contains("kind: ServiceMonitor"), "{rendered}");
        }
    }
    for invalid in
        ["replica=1", "log.format=xml", "image.repository=", "watchNamespace=A", "replicas=two"]
    {
        let error = helm(world, &["template", "q", path, "--set", invalid]).expect_err(invalid);
        assert!(
            error.contains("values don't meet the specifications of the schema"),
            "{invalid}: {error}"
        );
    }
}

#[test]
fn the_operator_chart_installs_upgrades_and_keeps_the_crds() {
    let Some(world) = world_with_helm("the_operator_chart_installs_upgrades_and_keeps_the_crds")
    else {
        return;
    };
    let namespace = restricted(world, "chart");
    let n = namespace.name.as_str();
    // An earlier chart with other descriptions.
    let earlier = world.dir().join(format!("earlier-{n}"));
    copy(&chart("quorate-operator"), &earlier);
    let file = earlier.join("files/crds/quoratecluster.yaml");
    let text = fs::read_to_string(&file).expect("the file was copied");
    let description = "If true, the operator makes no changes, but continues to update the status.";
    assert!(text.contains(description));
    fs::write(&file, text.replace(description, "An earlier description."))
        .expect("the test directory is writable");

    // The CustomResourceDefinitions exist already, as after an earlier release.
    let install = [
        "install",
        "ops",
        earlier.to_str().expect("the path is valid UTF-8"),
        "-n",
        n,
        "--take-ownership",
        // The policy applies to the whole API server, on which other tests delete clusters.
        WITHOUT_POLICY,
    ];
    ok(world, &[&install[..], &["--dry-run=server"]].concat());
    let notes = ok(world, &install);
    assert!(
        notes.contains("kubectl apply -f -")
            && notes.contains("kubectl wait --for=condition=Ready"),
        "{notes}"
    );
    let crd = || world.kubectl(&["get", "crd", "quorateclusters.quorate.dev", "-o", "json"]);
    assert!(crd().contains("An earlier description."));
    assert_permissions(world, n, "ops-quorate-operator", true);
    assert_pods_are_admitted(world, n, "ops-quorate-operator");

    // The commands of the notes work; without an operator they have no further effect.
    let cluster = json!({"apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateCluster",
        "metadata": {"name": "orders", "namespace": n},
        "spec": {"version": "0.1.0", "storage": {"size": "8Gi"}}});
    world.apply(&cluster).expect("the cluster is accepted");

    let current = chart("quorate-operator");
    let upgrade = [
        "upgrade",
        "ops",
        current.to_str().expect("the path is valid UTF-8"),
        "-n",
        n,
        "--set=log.level=debug",
        WITHOUT_POLICY,
    ];
    ok(world, &upgrade);
    assert!(crd().contains(description), "an upgrade of the chart upgrades the CRDs");
    let level =
        "jsonpath={.spec.template.spec.containers[0].env[?(@.name==\"QUORATE_LOG\")].value}";
    assert_eq!(
        world.kubectl(&["-n", n, "get", "deployment", "ops-quorate-operator", "-o", level]),
        "debug"
    );

    let output = ok(world, &["uninstall", "ops", "-n", n]);
    assert!(
        output.contains("quorateclusters.quorate.dev"),
        "helm does not print what it keeps: {output}"
    );
    world.kubectl(&["-n", n, "get", "quoratecluster", "orders"]);
    let remaining = world.kubectl(&[
        "-n",
        n,
        "get",
        "all,roles,rolebindings,networkpolicies,serviceaccounts",
        "-l",
        "app.kubernetes.io/instance=ops",
        "-o",
        "name",
    ]);
    assert_eq!(remaining.trim(), "");
    // Installed again under the same name, with the existing CustomResourceDefinitions.
    let current = current.to_str().expect("the path is valid UTF-8");
    ok(world, &["install", "ops", current, "-n", n, WITHOUT_POLICY]);
    ok(world, &["uninstall", "ops", "-n", n]);
}

/// Disables the policy against deletions.
const WITHOUT_POLICY: &str = "--set=deletionPolicy.enabled=false";

/// The operator's finalizer alone does not stop a garbage collector that has begun to delete what a
/// cluster owns.
#[test]
fn a_protected_cluster_is_not_deleted_in_any_way() {
    let Some(world) = world_with_helm("a_protected_cluster_is_not_deleted_in_any_way") else {
        return;
    };
    let namespace = Ns::new(world, "protected");
    let other = Ns::new(world, "unprotected");
    let n = namespace.name.as_str();
    let path = chart("quorate-operator");
    let rendered = ok(
        world,
        &[
            "template",
            "ops",
            path.to_str().expect("the path is valid UTF-8"),
            "-n",
            n,
            "--show-only=templates/deletionpolicy.yaml",
            &format!("--set=watchNamespace={n}"),
        ],
    );
    let apply = ["apply", "--server-side", "-f", "-"];
    kubectl(world, &apply, &rendered).unwrap_or_else(|error| panic!("{error}"));
    // No operator runs, so only the policy protects the clusters.
    let cluster = |n: &str, name: &str, protected: bool| {
        let object = json!({"apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateCluster",
            "metadata": {"name": name, "namespace": n},
            "spec": {"version": "0.1.0", "storage": {"size": "8Gi"}, "deletionProtection": protected}});
        world.apply(&object).expect("the cluster is accepted");
    };
    cluster(n, "kept", true);
    cluster(n, "free", false);
    cluster(&other.name, "kept", true);
    let delete = |n: &str, message: &[&str]| {
        let delete = ["-n", n, "delete", "qc", "--wait=false"];
        world.control.kubectl(&[&delete[..], message].concat())
    };
    // A policy takes effect a moment after it is stored.
    let error = testkit::eventually("the policy takes effect", TIMEOUT, || {
        match delete(n, &["kept", "--dry-run=server"]) {
            Err(error) => Ok(error),
            Ok(output) => Err(output),
        }
    });
    let message = format!(
        "QuorateCluster {n}/kept is protected against deletion: set spec.deletionProtection to false first"
    );
    assert!(error.contains(&message) && error.contains("Forbidden"), "{error}");
    for cascade in ["foreground", "background", "orphan"] {
        let error = delete(n, &["kept", &format!("--cascade={cascade}")]);
        assert!(error.expect_err(cascade).contains(&message), "{cascade}");
    }
    // The members of a migration must leave etcd's cluster before their Pods end.
    world
        .apply(&json!({"apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateCluster",
        "metadata": {"name": "mixed", "namespace": n},
        "spec": {"version": "0.3.0", "storage": {"size": "8Gi"},
            "migration": {"from": {"endpoints": ["http://etcd:2379"]}}}}))
        .expect("the cluster is accepted");
    let try_delete = |cascade| delete(n, &["mixed", "--dry-run=server", cascade]);
    try_delete("--cascade=foreground").expect("no member has joined");
    let set_status = |status: Value| {
        let patch = format!("--patch={}", json!({"status": status}));
        let words = ["patch", "qc", "mixed", "--subresource=status", "--type=merge", &patch];
        world.kubectl(&[&["-n", n][..], &words].concat());
    };
    let stage = |stage: &str| json!({"migration": {"record": {"stage": stage}}});
    let mixed = format!("/apis/quorate.dev/v1alpha1/namespaces/{n}/quorateclusters/mixed");
    // Members that run without a record, and then with one.
    for status in [json!({"clusterID": "00000000000000c1"}), stage("Reversible")] {
        set_status(status);
        let as_old_client = format!("{mixed}?dryRun=All&orphanDependents=true");
        for result in [
            try_delete("--cascade=foreground"),
            try_delete("--cascade=orphan"),
            world.control.kubectl(&["delete", "--raw", &as_old_client]),
        ] {
            let error = result.expect_err("the deletion is rejected");
            assert!(error.contains("delete it with --cascade=background"), "{error}");
        }
        try_delete("--cascade=background").expect("the operator would roll back first");
    }
    set_status(stage("Replaced"));
    try_delete("--cascade=orphan").expect("no member of etcd is left");
    // All clusters of a namespace, one by one and as a collection: unprotected ones are deleted.
    let error = delete(n, &["--all"]).expect_err("the deletion is rejected");
    assert!(error.contains(&message), "{error}");
    let uri = format!("/apis/quorate.dev/v1alpha1/namespaces/{n}/quorateclusters");
    let error = world.control.kubectl(&["delete", "--raw", &uri]);
    assert!(error.expect_err("the deletion is rejected").contains(&message));
    let remaining = || world.kubectl(&["-n", n, "get", "qc", "-o", "name"]);
    assert_eq!(remaining().trim(), "quoratecluster.quorate.dev/kept");
    // The deletion of the namespace is also blocked, with the reason.
    world.kubectl(&["delete", "namespace", n, "--wait=false"]);
    testkit::eventually("the reason in the namespace's status", TIMEOUT, || {
        let output = world.kubectl(&["get", "namespace", n, "-o", "jsonpath={.status.conditions}"]);
        output.contains(&message).then_some(()).ok_or(output)
    });
    let marked = "jsonpath={.metadata.deletionTimestamp}";
    let marked = world.kubectl(&["-n", n, "get", "qc", "kept", "-o", marked]);
    assert_eq!(marked, "", "the deletion has begun");
    // The policy does not apply to another namespace.
    delete(&other.name, &["kept"]).expect("no policy applies to this namespace");
    // The message names a command that works.
    let unprotect = r#"--patch={"spec":{"deletionProtection":false}}"#;
    world.kubectl(&["-n", n, "patch", "qc", "kept", "--type=merge", unprotect]);
    // The namespace controller may delete it first.
    let _ = delete(n, &["kept", "--cascade=foreground", "--ignore-not-found"]);
    testkit::eventually("the deletion", TIMEOUT, || {
        let remaining = remaining();
        remaining.trim().is_empty().then_some(()).ok_or(remaining)
    });
    kubectl(world, &["delete", "-f", "-"], &rendered).expect("the object is accepted");
}

#[test]
fn a_namespaced_operator_has_permissions_in_its_namespace_only() {
    let Some(world) =
        world_with_helm("a_namespaced_operator_has_permissions_in_its_namespace_only")
    else {
        return;
    };
    let namespace = restricted(world, "narrow");
    let n = namespace.name.as_str();
    let path = chart("quorate-operator");
    let watch = format!(
        "--set=watchNamespace={n},crds.install=false,rbac.clusterReads=false,fullnameOverride=narrow"
    );
    ok(
        world,
        &["install", "ops", path.to_str().expect("the path is valid UTF-8"), "-n", n, &watch],
    );
    assert_permissions(world, n, "narrow", false);
    let arguments = "jsonpath={.spec.template.spec.containers[0].args}";
    let output = world.kubectl(&["-n", n, "get", "deployment", "narrow", "-o", arguments]);
    assert!(output.contains(&format!("--namespace={n}")), "{output}");
    let policies = || {
        let kinds = "validatingadmissionpolicies,validatingadmissionpolicybindings";
        let output = world.kubectl(&["get", kinds, "-o", "name"]);
        output.matches(&format!("/{n}-narrow-deletion")).count()
    };
    assert_eq!(policies(), 2, "the policy and its binding must exist");
    ok(world, &["uninstall", "ops", "-n", n]);
    assert_eq!(policies(), 0, "the policy must be deleted with the release");
}

/// Asserts that the ServiceAccount has exactly the permissions that `manifests` lists.
fn assert_permissions(world: &World, n: &str, account: &str, cluster_wide: bool) {
    let account = format!("--as=system:serviceaccount:{n}:{account}");
    let is_allowed = |verb: &str, resource: &str, namespace: &str| {
        // kubectl reports the result by its exit status. Without `--subresource`, the part after a
        // slash would be a name.
        let (resource, sub) = resource.split_once('/').unwrap_or((resource, ""));
        let sub = format!("--subresource={sub}");
        let words = ["auth", "can-i", verb, resource, &sub, "-n", namespace, &account];
        kubectl(world, &words, "").is_ok()
    };
    for (verb, resource) in [
        ("patch", "quorateclusters.quorate.dev"),
        ("update", "quorateclusters.quorate.dev/status"),
        ("create", "quoratemembers.quorate.dev"),
        ("delete", "pods"),
        ("create", "persistentvolumeclaims"),
        ("patch", "poddisruptionbudgets.policy"),
        ("patch", "networkpolicies.networking.k8s.io"),
        ("create", "events.events.k8s.io"),
        ("update", "leases.coordination.k8s.io"),
        ("get", "secrets"),
    ] {
        assert!(is_allowed(verb, resource, n), "{verb} {resource}");
    }
    assert_eq!(is_allowed("delete", "pods", "default"), cluster_wide);
    assert_eq!(is_allowed("list", "nodes", "default"), cluster_wide);
    for (verb, resource) in [
        ("list", "secrets"),
        ("create", "pods/exec"),
        ("delete", "quorateclusters.quorate.dev"),
        ("update", "quorateclusters.quorate.dev"),
        ("update", "quoratemembers.quorate.dev/finalizers"),
        ("update", "pods"),
        ("update", "persistentvolumeclaims"),
        ("delete", "services"),
        ("create", "roles.rbac.authorization.k8s.io"),
        ("delete", "nodes"),
        ("delete", "persistentvolumes"),
    ] {
        assert!(!is_allowed(verb, resource, n), "{verb} {resource}");
    }
    assert!(
        !is_allowed("update", "leases.coordination.k8s.io", "kube-system"),
        "a lease in another namespace can be updated"
    );
}

/// Asserts that the Pod security level `restricted` accepts the Pods of the operator and of
/// members, and rejects others.
fn assert_pods_are_admitted(world: &World, n: &str, deployment: &str) {
    let text = world.kubectl(&["-n", n, "get", "deployment", deployment, "-o", "json"]);
    let object: Value = serde_json::from_str(&text).expect("kubectl prints JSON");
    let template = &object["spec"]["template"];
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "test", "namespace": n}, "spec": template["spec"]});
    let create = ["create", "--dry-run=server", "-f", "-"];
    kubectl(world, &create, &pod.to_string()).expect("the security level accepts the Pod");
    pod["spec"]["securityContext"] = json!({});
    let error =
        kubectl(world, &create, &pod.to_string()).expect_err("the security level rejects the Pod");
    assert!(error.contains("violates PodSecurity"), "{error}");
    for name in ["pod-new.yaml", "pod-existing.yaml", "pod-recover.yaml"] {
        let path = workspace().join("operator/crates/manifests/testdata").join(name);
        let text = fs::read_to_string(path).expect("the file is readable");
        // Admission would reject a priority class that does not exist.
        let text = text
            .replace("namespace: shop", &format!("namespace: {n}"))
            .replace("  priorityClassName: high\n", "");
        kubectl(world, &create, &text).unwrap_or_else(|error| panic!("{name}: {error}"));
    }
}

#[test]
fn the_cluster_chart_creates_a_cluster_from_its_values() {
    let Some(world) = world_with_helm("the_cluster_chart_creates_a_cluster_from_its_values") else {
        return;
    };
    let namespace = Ns::new(world, "shop");
    let n = namespace.name.as_str();
    let path = chart("quorate");
    let path = path.to_str().expect("the path is valid UTF-8");
    let spec = |field: &str| {
        let field = format!("jsonpath={{.spec.{field}}}");
        world.kubectl(&["-n", n, "get", "quoratecluster", "orders", "-o", &field])
    };
    let notes = ok(world, &["install", "orders", path, "-n", n, "--set=paused=true"]);
    assert!(notes.contains("quoratecluster/orders"), "{notes}");
    assert!(notes.contains(&format!("http://orders.{n}.svc")), "{notes}");
    let with_tls = ["--set=paused=true", "--set=tls.enabled=true"];
    let notes = ok(world, &[&["install", "tls", path, "-n", n][..], &with_tls].concat());
    assert!(notes.contains(&format!("https://tls.{n}.svc")), "{notes}");
    assert_eq!(
        (spec("replicas"), spec("version"), spec("storage.size")),
        ("3".into(), testkit::VERSION.into(), "8Gi".into())
    );
    let upgrade = ["upgrade", "orders", path, "-n", n, "--reuse-values"];
    let set = [
        "--set=replicas=5",
        "--set=options.autoCompaction.retention=1h",
        "--set=podTemplate.resources.requests.cpu=2",
    ];
    ok(world, &[&upgrade[..], &set[..]].concat());
    assert_eq!(
        (spec("replicas"), spec("options.autoCompaction.retention")),
        ("5".into(), "1h".into())
    );
    // helm rejects what violates the schema; the API server also checks the validation rules.
    for (invalid, text) in [
        ("replica=5", "additional properties 'replica' not allowed"),
        ("replicas=9", "maximum"),
        ("options.quota=1", "additional properties 'quota' not allowed"),
        ("storage.retention=Forget", "value must be one of"),
        ("replicas=4", "replicas must be odd, or 0 to hibernate"),
        ("storage.type=Memory", "storage.type cannot be changed"),
    ] {
        let error = helm(world, &[&upgrade[..], &["--set", invalid]].concat()).expect_err(invalid);
        assert!(error.contains(text), "{invalid}: {error}");
    }
    assert_eq!(spec("replicas"), "5");
    ok(world, &["uninstall", "orders", "-n", n]);
    let deleted = world.control.kubectl(&["-n", n, "get", "quoratecluster", "orders"]);
    assert!(deleted.expect_err("the object does not exist").contains("not found"));
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("the test directory is writable");
    for entry in fs::read_dir(from).expect("the directory is readable") {
        let path = entry.expect("the directory is readable").path();
        let target = to.join(path.file_name().expect("an entry has a name"));
        if path.is_dir() {
            copy(&path, &target);
        } else {
            fs::copy(&path, &target).expect("the test directory is writable");
        }
    }
}
