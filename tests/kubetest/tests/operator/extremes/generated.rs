//! Generated objects of all four kinds. Each is the smallest object with a few extreme values at random
//! places of its schema; what the API server rejects is left out.
//!
//! `QUORATE_SEED_FIRST` and `QUORATE_SEEDS` select the seeds.

use serde_json::{Value, json};
use testkit::Rng;

use super::{BACKUP, CLUSTER, KINDS, LAST_SECOND, MEMBER, SCHEDULE, Tenants};
use crate::cluster::names;
use crate::crds::with;
use crate::world::{World, whole, workspace, world};

/// Objects of each kind for one seed.
const OBJECTS: usize = 8;

/// Rejected objects or statuses in a row, after which the next object follows.
const TRIES: usize = 8;

const TIMES: &[&str] = &[
    LAST_SECOND,
    "9999-12-30T21:59:59Z",
    "9998-01-01T00:00:00Z",
    "0000-01-01T00:00:00+23:00",
    "0001-01-01T00:00:00Z",
    "1969-12-31T23:59:59.999999999Z",
    "2038-01-19T03:14:08Z",
    "2027-04-04t01:45:00+10:30",
];
const DURATIONS: &[&str] = &[
    "0s",
    "1ms",
    "1m",
    "2000000h",
    "2562047h",
    "999999999h",
    "999999999h999999999h999999999h",
    "999999999w",
];
const SIZES: &[&str] = &[
    "256Mi",
    "8191Pi",
    "8192Pi",
    "999999999999999999",
    "999999999999999999Pi",
    "1e400",
    "0.1m",
    "0.3Gi",
];
const ZONES: &[&str] = &[
    "Australia/Lord_Howe",
    "Pacific/Apia",
    "Pacific/Kiritimati",
    "America/Sao_Paulo",
    "Antarctica/Troll",
    "Africa/Casablanca",
    "Etc/Unknown",
    "+25",
    "/",
];
const CRONS: &[&str] = &[
    "0 3 4 4 *",
    "* * * * *",
    "0 0 30 2 *",
    "0 0 29 2 1#5",
    "30 2 L 12 *",
    "0 0 31W * 5L",
    "*/0 * * * *",
    "59-0 99999999999999999999 * * *",
    "@monthly",
];
const VERSIONS: &[&str] =
    &["0.1.0", "0.0.0", "999999.999999.999999", "4294967295.4294967295.0", ""];
const WORDS: &[&str] = &[
    "",
    "a",
    "q",
    "o0-0",
    "o1-18446744073709551615",
    "ffffffffffffffff",
    "ffffffffffffffff/o0-0",
    "0000000000000000",
    "-9223372036854775808",
    "a\"b\\c\n{é}%s",
    "../..",
    "Ready",
    "Stalled",
    "True",
];
const NUMBERS: &[i64] = &[0, 1, -1, i32::MAX as i64, i32::MIN as i64, 1 << 32, i64::MAX, i64::MIN];
const ANNOTATIONS: &[&str] =
    &[crd::RECOVER_FROM_ANNOTATION, "quorate.dev/scheduled-at", "quorate.dev/schedule-generation"];

/// A value for a field. An object gets its required fields and one or two others.
fn value(rng: &mut Rng, schema: &Value, name: &str) -> Value {
    if let Some(all) = schema["enum"].as_array() {
        return rng.pick(all).clone();
    }
    let is = |parts: &[&str]| parts.iter().any(|part| name.to_lowercase().contains(part));
    match schema["type"].as_str() {
        Some("boolean") => json!(!rng.one_in(3)),
        Some("integer") => {
            let limit =
                |name: &str, without| schema[name].as_f64().map_or(without, |limit| limit as i64);
            json!(
                *rng.pick(NUMBERS).clamp(&limit("minimum", i64::MIN), &limit("maximum", i64::MAX))
            )
        }
        Some("array") => (0..rng.below(3)).map(|_| value(rng, &schema["items"], name)).collect(),
        Some("object") if schema["properties"].is_object() => {
            let required = schema["required"].as_array().into_iter().flatten();
            let mut object = with(change(rng, schema), &change(rng, schema));
            for name in required.filter_map(Value::as_str) {
                object[name] = value(rng, &schema["properties"][name], name);
            }
            object
        }
        Some("object") => json!({"cpu": value(rng, &schema["additionalProperties"], "")}),
        None if rng.one_in(3) => json!(rng.pick(NUMBERS)),
        None => json!(rng.pick(SIZES)),
        _ if schema["format"] == "date-time" => json!(rng.pick(TIMES)),
        _ if is(&["duration", "timeout", "interval", "after", "maxage"]) => {
            json!(rng.pick(DURATIONS))
        }
        _ if is(&["zone"]) => json!(rng.pick(ZONES)),
        _ if is(&["schedule"]) => json!(rng.pick(CRONS)),
        _ if is(&["version"]) => json!(rng.pick(VERSIONS)),
        _ if name.ends_with("ID") => json!("ffffffffffffffff"),
        _ if rng.one_in(4) => {
            json!("a".repeat(schema["maxLength"].as_u64().unwrap_or(5000) as usize))
        }
        _ => json!(rng.pick(WORDS)),
    }
}

/// A change of one field of an object.
fn change(rng: &mut Rng, schema: &Value) -> Value {
    let fields = schema["properties"].as_object().expect("the schema of an object");
    let (name, field) = *rng.pick(&fields.iter().collect::<Vec<_>>());
    json!({name: value(rng, field, name)})
}

fn schema(kind: &str) -> Value {
    let file = workspace().join(format!("crds/{}.yaml", kind.to_lowercase()));
    let definition: Value = serde_yaml::from_str(&std::fs::read_to_string(file).unwrap()).unwrap();
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"].clone()
}

/// A name, and what makes the objects refer to each other and use the features with most arithmetic.
fn base(rng: &mut Rng, kind: &str, number: usize) -> (String, Value) {
    let other = format!("o{}", rng.below(OBJECTS as u64));
    let (metadata, spec) = match kind {
        CLUSTER => (
            json!({}),
            json!({"tls": {"enabled": rng.one_in(2), "duration": rng.pick(&DURATIONS[2..6])}}),
        ),
        MEMBER => (json!({"finalizers": [crd::MEMBER_FINALIZER]}), json!({"clusterName": other})),
        BACKUP => (json!({"labels": {crd::SCHEDULE_LABEL: other}}), json!({})),
        _ => (json!({}), json!({"schedule": rng.pick(CRONS), "timeZone": rng.pick(ZONES)})),
    };
    let name = match kind {
        MEMBER => format!("{other}-{}", rng.pick(&[number as u64, u64::MAX - number as u64])),
        _ => format!("o{number}"),
    };
    let mut base = json!({"metadata": metadata, "spec": spec});
    for key in ANNOTATIONS {
        let pool = *rng.pick(&[TIMES, WORDS]);
        if rng.one_in(2) {
            base["metadata"]["annotations"][key] = json!(rng.pick(pool));
        }
    }
    (name, base)
}

/// Returns the number of objects that were accepted.
fn create(tenants: &Tenants, rng: &mut Rng, numbers: std::ops::Range<usize>) -> usize {
    let mut accepted = 0;
    for kind in KINDS {
        let schema = schema(kind);
        for number in numbers.clone() {
            let name = (0..TRIES).find_map(|_| {
                let (name, base) = base(rng, kind, number);
                let object = with(base, &json!({"spec": change(rng, &schema["spec"])}));
                // An unreadable member rightly stops its own cluster, so the neighbor gets none.
                if kind == MEMBER && object["spec"]["clusterName"] == "q" {
                    return None;
                }
                tenants.create(kind, &name, &object).ok().map(|_| name)
            });
            let Some(name) = name else { continue };
            accepted += 1;
            let parts: &[&str] = if rng.one_in(3) { &["spec"] } else { &["spec", "status"] };
            for _ in 0..TRIES {
                let part = *rng.pick(parts);
                let change = change(rng, &schema[part]);
                // The test waits for this field, and must be able to tell the neighbor's members.
                if change.get("observedGeneration").is_none() && change["clusterName"] != "q" {
                    let _ = tenants.patch(kind, &name, &json!({part: change}));
                }
            }
        }
    }
    accepted
}

fn run(world: &'static World, seed: u64) {
    eprintln!("extreme objects: QUORATE_SEED_FIRST={seed}");
    let mut rng = Rng::new(seed);
    let tenants = Tenants::new(world, &format!("extreme-{seed}"));
    // Each of these has stopped an operator. The API server may reject them.
    let known = [
        (
            SCHEDULE,
            "k0",
            json!({"spec": {"schedule": "0 3 4 4 *", "timeZone": "Australia/Lord_Howe"}}),
        ),
        (SCHEDULE, "k1", json!({})),
        (
            BACKUP,
            "k1",
            json!({"metadata": {"labels": {crd::SCHEDULE_LABEL: "k1"}, "annotations": {ANNOTATIONS[1]: TIMES[2]}}}),
        ),
        (CLUSTER, "k2", json!({"spec": {"tls": {"enabled": true, "duration": "2000000h"}}})),
    ];
    for (kind, name, change) in known {
        let _ = tenants.create(kind, name, &change);
    }
    let mut accepted = create(&tenants, &mut rng, 0..OBJECTS / 2);
    let mut operator = tenants.operator();
    accepted += create(&tenants, &mut rng, OBJECTS / 2..OBJECTS);
    assert!(accepted >= 3 * OBJECTS, "only {accepted} objects were accepted");
    for kind in [CLUSTER, SCHEDULE] {
        tenants.until_none("a status", kind, |object| {
            object["status"]["observedGeneration"] != object["metadata"]["generation"]
        });
    }
    tenants.assert_others_are_repaired();

    // These settings hold a deletion on purpose: no Pod runs here that could delete a snapshot.
    let release =
        json!({"spec": {"paused": false, "deletionProtection": false, "deletionPolicy": "Retain"}});
    for kind in [SCHEDULE, BACKUP, CLUSTER, MEMBER] {
        tenants.until_none("the deletion", kind, |object| {
            let name = &names(std::slice::from_ref(object))[0];
            let spec = &object["spec"];
            if spec["paused"] == true
                || spec["deletionProtection"] == true
                || spec["deletionPolicy"] == "Delete"
            {
                let _ = tenants.patch(kind, name, &release);
            }
            if object["metadata"]["deletionTimestamp"].is_null() {
                tenants.delete(kind, name);
            }
            true
        });
    }
    assert_eq!(operator.exited(), None);
    let log = operator.log();
    let faults = ["panicked", "without end", "did not end"];
    let faults = log.lines().filter(|line| faults.iter().any(|fault| line.contains(fault)));
    assert_eq!(faults.take(10).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn generated_objects_cause_no_panic_and_no_hang_and_can_be_deleted() {
    let Some(world) = world("generated_objects_cause_no_panic_and_no_hang_and_can_be_deleted")
    else {
        return;
    };
    let seeds = std::env::var("QUORATE_SEEDS").ok().and_then(|text| text.parse().ok());
    for more in 0..seeds.unwrap_or(if whole() { 20 } else { 1 }) {
        run(world, Rng::seed() + more);
    }
}
