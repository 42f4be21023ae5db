//! Random valid specs, generated from the schema and applied one after the other. At the end the
//! cluster is as if only the last one had been applied.
//!
//! `QUORATE_SEED_FIRST` sets the seed. The test fails on a field that this generator does not
//! support.

use serde_json::{Map, Value, json};
use testkit::Rng;

use crate::cluster::{Cluster, STEP, condition};
use crate::crash::assert_same_state;
use crate::operator::{Operator, Options};
use crate::tls::member_addresses;
use crate::world::{Ns, World, whole, world};

/// Rejected specs are skipped. This many in a row mean a bug in the generator.
const TRIES: usize = 50;

/// The values of fields that are limited by more than their schema: by the machine, and by the need
/// to reach a stable state.
fn allowed_values(path: &str) -> Option<Vec<Value>> {
    let all = match path {
        "replicas" if whole() => json!([0, 0, 1, 2, 3, 3, 4, 5, 7]),
        "replicas" => json!([1, 3]),
        "version" => json!([testkit::VERSION]),
        "image.repository" => json!(["registry.invalid/quorate", "a.example:5000/b/quorate"]),
        "options.quotaBackendBytes" => json!(["16Mi", "64Mi", 268_435_456, "512Mi"]),
        "options.snapshotCount" => json!([1, 100, 10_000_000]),
        "options.heartbeatInterval" => json!(["50ms", "100ms", "200ms", "10m"]),
        "options.electionTimeout" => json!(["500ms", "1s", "1500ms", "2s"]),
        "options.autoCompaction.retention" => json!(["1h", "1h30m", "500", 500, "0"]),
        "options.maxRequestBytes" => json!(["10Mi", 1_000_000]),
        "options.watchProgressNotifyInterval" => json!(["5s"]),
        "options.advertisedClientAddresses" => json!([[], ["{member}.store.example:2379"]]),
        "options.audit" => json!([
            {"maxSize": "1Mi"},
            {"maxSize": "8Mi", "writes": [], "reads": ["", "a,b"], "onFailure": "Refuse"},
        ]),
        "options.extraArgs" => {
            json!([[], ["--max-wals=3", "--feature-gates=LeaseCheckpoint=true"]])
        }
        "image.tag" => json!([testkit::VERSION]),
        // Node ports differ between two clusters.
        "service" => {
            json!([{}, {"labels": {"a": "b"}, "ipFamilyPolicy": "PreferDualStack"}, {"appProtocol": "grpc"}])
        }
        "podTemplate.serviceAccountName" => json!(["default"]),
        "podTemplate.securityContext" => json!([{}, {"runAsUser": 1000}]),
        "podTemplate.containerSecurityContext" => json!([{"readOnlyRootFilesystem": false}]),
        "podTemplate.env" => json!([[], [{"name": "TZ", "value": "UTC"}]]),
        "podTemplate.volumes" => json!([[], [{"name": "logs", "emptyDir": {}}]]),
        "podTemplate.volumeMounts" => json!([[], [{"name": "data", "mountPath": "/again"}]]),
        "podTemplate.sidecars" => json!([[], [{"name": "logs", "image": "logs"}]]),
        // The token's volume has a random name, and the others need a real kubelet.
        "podTemplate.automountServiceAccountToken"
        | "podTemplate.initContainers"
        | "storage.setOwner"
        | "image.digest" => json!([]),
        // `storage.rs` tests the other types.
        "storage.type" => json!(["PersistentVolumeClaim"]),
        "membership.minHealthySeconds" => json!([0, 1, 2]),
        // A restarting member must not be replaced.
        "membership.replaceFailedAfter" => json!(["0s", "10m", "1h30m"]),
        "membership.operationTimeout" => json!(["1s", "10m"]),
        // A change restarts every member twice; `tls.rs` tests one.
        "tls.enabled" if !whole() => json!([false]),
        "auth" if !whole() => json!([]),
        "auth" => {
            json!([{}, {"enabled": true}, {"enabled": true, "users": [{"name": "a", "roles": ["root"]}]}])
        }
        // Only the NetworkPolicy is validated; with an invalid one the cluster is not Ready.
        "networkPolicy.clients" => json!([
            [],
            [{"ipBlock": {"cidr": "192.0.2.0/24"}}, {"podSelector": {"matchLabels": {"a": "b"}}}],
        ]),
        // There is no etcd; `migration.rs` has one.
        "migration" => json!([]),
        "tls.duration" => json!(["1h", "2160h"]),
        "tls.extraNames" => json!([[], ["store.example", "*.store.example", "192.0.2.1"]]),
        // There is neither cert-manager nor a Secret with certificates.
        "tls.issuerRef"
        | "tls.serverSecretName"
        | "tls.clientSecretName"
        | "tls.operatorSecretName" => json!([]),
        "podTemplate.schedulerName" => json!(["default-scheduler"]),
        "podTemplate.dnsConfig" => json!([{"options": [{"name": "ndots", "value": "2"}]}]),
        // There is no RuntimeClass, no zone, and nobody who approves.
        "podTemplate.runtimeClassName" | "placement" | "rollout" => json!([]),
        "options.prefixBudgets" => json!([[], [{"prefix": "/registry/events/", "size": "1Gi"}]]),
        "podTemplate.priorityClassName" => json!(["system-cluster-critical"]),
        "podTemplate.resources" => json!([
            {"requests": {"cpu": "10m"}},
            {"requests": {"cpu": "1", "memory": "64Mi"}, "limits": {"memory": "1Gi"}},
        ]),
        "podTemplate.tolerations" => json!([[], [{"key": "store", "operator": "Exists"}]]),
        "podTemplate.affinity" => json!([{"nodeAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [
                {"matchExpressions": [{"key": "disk", "operator": "In", "values": ["fast"]}]},
            ]},
        }}]),
        "podTemplate.topologySpreadConstraints" => json!([[], [{
            "maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway",
        }]]),
        // These fields have one value for the whole sequence.
        "storage.size" | "storage.className" | "membership.domain" | "bootstrap" => json!([]),
        _ => return None,
    };
    all.as_array().cloned()
}

/// A random valid value; `None` leaves the field out.
fn value(rng: &mut Rng, schema: &Value, path: &str) -> Option<Value> {
    if let Some(all) = allowed_values(path) {
        return (!all.is_empty()).then(|| rng.pick(&all).clone());
    }
    if let Some(all) = schema["enum"].as_array() {
        return Some(rng.pick(all).clone());
    }
    let limit = |name: &str| schema[name].as_u64();
    match schema["type"].as_str() {
        Some("boolean") => Some(json!(rng.one_in(2))),
        Some("integer") => {
            let min = limit("minimum")?;
            let max = limit("maximum")?;
            Some(json!(min + rng.below(max - min + 1)))
        }
        Some("string") if schema["pattern"].is_null() => Some(json!(word(rng))),
        Some("array") => {
            let max = limit("maxItems").unwrap_or(2).min(2);
            let items = (0..rng.below(max + 1))
                .map(|_| value(rng, &schema["items"], &format!("{path}[]")))
                .collect::<Option<Vec<_>>>()?;
            Some(json!(items))
        }
        Some("object") if schema["additionalProperties"].is_object() => {
            let entries = (0..rng.below(3)).map(|_| (word(rng), json!(word(rng))));
            Some(Value::Object(entries.collect()))
        }
        Some("object") if schema["properties"].is_object() => {
            Some(Value::Object(fields(rng, schema, path)))
        }
        _ => panic!("the generator does not support the field {path}: {schema}"),
    }
}

fn fields(rng: &mut Rng, schema: &Value, path: &str) -> Map<String, Value> {
    let properties = schema["properties"].as_object().expect("the schema has properties");
    let required = schema["required"].as_array().cloned().unwrap_or_default();
    let mut fields = Map::new();
    for (name, field) in properties {
        let needed = required.iter().any(|field| field == name.as_str());
        if !needed && rng.one_in(3) {
            continue;
        }
        let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        if let Some(value) = value(rng, field, &path) {
            fields.insert(name.clone(), value);
        }
    }
    fields
}

fn word(rng: &mut Rng) -> String {
    let length = 1 + rng.below(9);
    (0..length).map(|_| *rng.pick(&['a', 'b', 'c', 'x', 'y', 'z'])).collect()
}

/// Fields that are immutable, or whose change needs a storage driver.
struct Fixed {
    size: &'static str,
    class: Option<&'static str>,
    domain: Option<&'static str>,
}

impl Fixed {
    fn choose(rng: &mut Rng) -> Self {
        Self {
            size: rng.pick::<&str>(&["1Gi", "1024Mi", "3G"]),
            class: *rng.pick(&[None, Some("fast")]),
            domain: *rng.pick(&[None, Some("cluster.local")]),
        }
    }

    fn put(&self, spec: &mut Value, last: bool) {
        spec["storage"]["size"] = json!(self.size);
        if let Some(class) = self.class {
            spec["storage"]["className"] = json!(class);
        }
        if let Some(domain) = self.domain {
            spec["membership"]["domain"] = json!(domain);
        }
        if spec["image"]["repository"].is_null() {
            spec["image"]["repository"] = json!("registry.invalid/quorate");
        }
        // The default is longer than the test.
        if spec["membership"]["minHealthySeconds"].is_null() {
            spec["membership"]["minHealthySeconds"] = json!(0);
        }
        // A last spec that requires a restart but does not allow one never becomes Ready.
        if last {
            spec["paused"] = json!(false);
            spec["membership"]["acceptOutage"] = json!(true);
        }
    }
}

/// The schema of a cluster's spec, from the API server.
fn schema(world: &World) -> Value {
    let words = ["get", "crd", "quorateclusters.quorate.dev", "-o", "json"];
    let definition: Value =
        serde_json::from_str(&world.kubectl(&words)).expect("kubectl prints JSON");
    let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    schema["properties"]["spec"].clone()
}

/// Adds the addresses of the members to their certificate, which they also need while TLS is being
/// switched off.
fn with_member_addresses(spec: &Value, ns: &Ns) -> Value {
    let mut spec = spec.clone();
    let mut names: Vec<String> =
        serde_json::from_value(spec["tls"]["extraNames"].take()).unwrap_or_default();
    names.extend(member_addresses(&ns.name, "q", 48));
    spec["tls"]["extraNames"] = json!(names);
    spec
}

/// Applies random specs until the API server accepts one; returns it, and the number of rejected
/// ones.
fn apply_one(
    cluster: &Cluster,
    rng: &mut Rng,
    schema: &Value,
    fixed: &Fixed,
    last: bool,
) -> (Value, usize) {
    let mut last_error = String::new();
    for rejected in 0..TRIES {
        let mut spec = Value::Object(fields(rng, schema, ""));
        fixed.put(&mut spec, last);
        match cluster.try_apply(&with_member_addresses(&spec, &cluster.ns)) {
            Ok(_) => return (spec, rejected),
            Err(error) => last_error = error,
        }
    }
    panic!("{TRIES} specs in a row were rejected, the last one with {last_error}");
}

fn sequence(world: &'static World, seed: u64, length: usize) {
    eprintln!("random specs: QUORATE_SEED_FIRST={seed}");
    let mut rng = Rng::new(seed);
    let schema = schema(world);
    let fixed = Fixed::choose(&mut rng);
    let mut first = json!({"version": testkit::VERSION, "replicas": 1, "storage": {}});
    fixed.put(&mut first, false);
    let cluster = Cluster::create(world, &format!("specs-{seed}"), &first);
    let _operator = Operator::start(world, &Options::of(&cluster.ns.name));
    let mut last = first;
    let mut rejected = 0;
    for number in 1..=length {
        let (spec, more) = apply_one(&cluster, &mut rng, &schema, &fixed, number == length);
        eprintln!("seed {seed}, spec {number}: {spec}");
        last = spec;
        rejected += more;
        // The next edit follows immediately, after the operator has processed this one, or after
        // the cluster is stable.
        let replicas = last["replicas"].as_u64().unwrap_or(3);
        let becomes_ready = last["paused"] != true && replicas > 0;
        match rng.below(3) {
            0 => {}
            1 => {
                cluster.until("a status for the current generation", STEP, is_processed);
            }
            _ if becomes_ready && last["membership"]["acceptOutage"] == true => {
                cluster.until_ready(u32::try_from(replicas).expect("the number fits"), STEP * 4);
            }
            _ => {
                cluster.until("a status for the current generation", STEP, is_processed);
            }
        }
    }
    eprintln!("seed {seed}: {rejected} specs were rejected");
    // A hibernated cluster is scaled up, because only running members can be compared.
    if last["replicas"] == 0 {
        until_hibernated(&cluster);
        last["replicas"] = json!(3);
        cluster.scale(3);
    }
    let voters = last["replicas"].as_u64().unwrap_or(3);
    let voters = u32::try_from(voters).expect("the number fits");
    until_stable(&cluster, voters);
    let ns = Ns::new(world, &format!("fresh-{seed}"));
    let last = with_member_addresses(&last, &ns);
    let fresh = Cluster::create_in(world, ns, &last);
    let _operator = Operator::start(world, &Options::of(&fresh.ns.name));
    until_stable(&fresh, voters);
    assert_same_state(&cluster, &fresh);
}

fn is_processed(object: &Value) -> bool {
    object["status"]["observedGeneration"] == object["metadata"]["generation"]
}

fn until_hibernated(cluster: &Cluster) {
    cluster.until("hibernation", STEP * 6, |object| {
        let status = &object["status"];
        is_processed(object)
            && condition(object, "Ready") == "True"
            && status["conditions"].to_string().contains("Hibernated")
            && status["replicas"] == 0
            && status["operation"].is_null()
            && cluster.list("pods").is_empty()
    });
}

fn until_stable(cluster: &Cluster, voters: u32) {
    cluster.until("the last spec on every member", STEP * 6, |object| {
        is_processed(object)
            && condition(object, "VersionCurrent") == "True"
            && condition(object, "Ready") == "True"
    });
    cluster.until_ready(voters, STEP);
    cluster.assert_only_objects_of(voters as usize);
}

#[test]
fn only_the_last_of_several_specs_matters() {
    let test = "only_the_last_of_several_specs_matters";
    let Some(world) = world(test) else { return };
    let seed = Rng::seed();
    let (sequences, length) = if whole() { (4, 6) } else { (1, 2) };
    std::thread::scope(|scope| {
        for more in 0..sequences {
            scope.spawn(move || sequence(world, seed + more, length));
        }
    });
}
