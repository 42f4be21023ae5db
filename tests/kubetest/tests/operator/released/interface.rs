//! The public interface, one name per line in `tests/released/interface.txt`.
//!
//! The test fails if a listed name is gone, or if a new one is not listed. With `QUORATE_BLESS=1` it
//! adds new names; it never removes one.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;
use testkit::Release;

use crate::cluster::{Cluster, STEP, spec};
use crate::operator::{Operator, Options, get};
use crate::plugin::User;
use crate::world::{workspace, world};

type Names = BTreeSet<String>;

/// The programs, and the commands of `quorate` that have a parser of their own.
const COMMANDS: [&str; 14] = [
    "kubectl-quorate",
    "quorate",
    "quorate audit",
    "quorate bench",
    "quorate completion",
    "quorate console",
    "quorate explain",
    "quorate local",
    "quorate manual",
    "quorate migrate",
    "quorate top",
    "quorate util",
    "quorate-backup",
    "quorate-operator",
];

#[test]
fn the_public_interface_only_grows() {
    let Some(world) = world("the_public_interface_only_grows") else {
        return;
    };
    let path = workspace().join("tests/released/interface.txt");
    let listed: Names = fs::read_to_string(&path).unwrap().lines().map(str::to_owned).collect();
    let cluster = Cluster::create(world, "interface", &spec(1));
    let operator = Operator::start(world, &Options::of(&cluster.ns.name));
    cluster.until_ready(1, STEP);
    let host = cluster.address("q-0");

    let mut found = Names::new();
    add_files(&mut found, &workspace());
    add_source(&mut found);
    for command in COMMANDS {
        add_command(&mut found, command);
    }
    add_metrics(&mut found, &get(&format!("{host}:2381"), "/metrics"));
    add_outputs(&mut found, &cluster, &host);
    for release in Release::ALL.into_iter().filter(|release| release.is_recorded_now()) {
        add_files(&mut found, &release.tree());
    }

    // Routes, and flags that no help shows, can only be tried.
    let works = |name: &str| match name.split(' ').collect::<Vec<_>>()[..] {
        ["route", port, path] => {
            let address = match port {
                "operator" => operator.metrics_address(),
                port => format!("{host}:{port}"),
            };
            get(&address, path).split(' ').nth(1).is_some_and(|code| code != "404")
        }
        ["flag", ref command @ .., flag] => accepts(&command.join(" "), flag),
        _ => false,
    };
    assert!(!works("route 2379 /unknown") && !works("route 2380 /unknown"));
    assert!(COMMANDS.iter().all(|command| !accepts(command, "--unknown")));
    let gone: Vec<_> = listed.difference(&found).filter(|name| !works(name)).collect();
    assert!(gone.is_empty(), "keep these names working: {gone:#?}");

    if std::env::var("QUORATE_BLESS").is_ok_and(|value| value == "1") {
        let lines: String = listed.union(&found).map(|name| format!("{name}\n")).collect();
        return fs::write(path, lines).unwrap();
    }
    let new: Vec<_> = found.difference(&listed).collect();
    assert!(new.is_empty(), "run this test with QUORATE_BLESS=1 to list: {new:#?}");
}

/// CRD fields, chart values and images.
fn add_files(found: &mut Names, tree: &Path) {
    let read = |path: &str| fs::read_to_string(tree.join(path)).unwrap();
    for file in fs::read_dir(tree.join("crds")).unwrap() {
        let text = fs::read_to_string(file.unwrap().path()).unwrap();
        let definition: Value = serde_yaml::from_str(&text).unwrap();
        let names = &definition["spec"]["names"];
        for version in items(&definition["spec"]["versions"]) {
            let kind = format!("crd {}/{}", text_of(&names["kind"]), text_of(&version["name"]));
            let aliases = items(&names["shortNames"]).chain([&names["plural"]]);
            found.extend(aliases.map(|name| format!("{kind} name {}", text_of(name))));
            add_schema(found, &format!("{kind} "), &version["schema"]["openAPIV3Schema"]);
        }
    }
    for name in ["quorate", "quorate-operator"] {
        let schema = serde_json::from_str(&read(&format!("charts/{name}/values.schema.json")));
        add_schema(found, &format!("value {name} "), &schema.unwrap());
        let values = serde_yaml::from_str(&read(&format!("charts/{name}/values.yaml")));
        add_keys(found, &format!("value {name} "), &values.unwrap());
        let recipe = read(&format!("images/{name}.Containerfile"));
        for line in recipe.rsplit("\nFROM ").next().unwrap().lines() {
            if let Some((word @ ("ENTRYPOINT" | "EXPOSE" | "USER" | "WORKDIR"), rest)) =
                line.split_once(' ')
            {
                found.extend(rest.split(' ').map(|value| format!("image {name} {word} {value}")));
            }
        }
        for program in recipe.split("/out/bin/").skip(1).map(first_name) {
            found.extend((!program.is_empty()).then(|| format!("image {name} program {program}")));
        }
    }
}

fn add_schema(found: &mut Names, path: &str, schema: &Value) {
    let values = items(&schema["enum"]).filter(|value| !value.is_null());
    found.extend(values.map(|value| format!("{path} = {value}")));
    // Below these are the types of Kubernetes.
    if path.matches('.').count() > 1 && path.rsplit('.').nth(1) == Some("podTemplate") {
        return;
    }
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        found.insert(format!("{path}.{name}"));
        add_schema(found, &format!("{path}.{name}"), field);
    }
    if schema["items"].is_object() {
        add_schema(found, &format!("{path}[]"), &schema["items"]);
    }
}

fn add_keys(found: &mut Names, path: &str, value: &Value) {
    for (name, field) in value.as_object().into_iter().flatten() {
        found.insert(format!("{path}.{name}"));
        add_keys(found, &format!("{path}.{name}"), field);
    }
    items(value).for_each(|item| add_keys(found, &format!("{path}[]"), item));
}

/// Conditions and their reasons, the metrics of the operator, most of which it serves only in
/// certain states, and environment variables that are not flags.
fn add_source(found: &mut Names) {
    found.extend(
        crd::ConditionType::ALL.iter().map(|condition| format!("condition {}", condition.as_str())),
    );
    found.extend(crd::Reason::ALL.iter().map(|reason| format!("reason {}", reason.as_str())));
    for folder in ["node/src", "node/crates/tls/src", "operator/src"] {
        for file in walkdir::WalkDir::new(workspace().join(folder)) {
            let source = fs::read_to_string(file.unwrap().path()).unwrap_or_default();
            let source = source.split("#[cfg(test)]\nmod tests").next().unwrap();
            let after = |start: &'static str| source.split(start).skip(1).map(first_name);
            found.extend(
                after("\"quorate_operator_").map(|name| format!("metric quorate_operator_{name}")),
            );
            let variables =
                after("env::var(\"").chain(after("env::var_os(\"")).chain(after(" variable(\""));
            found.extend(variables.map(|name| format!("variable {name}")));
        }
    }
}

/// The flags and subcommands in the help of a command. Each flag of a member or of the operator is
/// also a variable.
fn add_command(found: &mut Names, command: &str) {
    let output = run(command, &["--help"]);
    assert!(output.status.success(), "{command}: {output:?}");
    found.insert(format!("command {command}"));
    let mut help = String::from_utf8_lossy(&output.stdout).into_owned();
    if command == "quorate" {
        for topic in ["quorate help", "quorate help flags"] {
            let output = run(topic, &[]);
            assert!(output.status.success(), "{topic}: {output:?}");
            found.insert(format!("command {topic}"));
            help += &String::from_utf8_lossy(&output.stdout);
        }
    }
    let mut section = "";
    for line in help.lines() {
        if !line.starts_with(' ') {
            section = line;
        } else if matches!(section, "Commands:" | "Cases:") && !line.starts_with("   ") {
            let name = first_name(line.trim());
            if name != "help" {
                add_command(found, &format!("{command} {name}"));
            }
        } else if !line.starts_with("       ") && !section.contains("rejected") {
            let flags = line.split([' ', ',']).filter(|word| !word.is_empty());
            let flags = flags.take_while(|word| word.starts_with('-')).map(first_name);
            found.extend(flags.map(|flag| format!("flag {command} {flag}")));
        }
    }
}

/// Whether the parser of a command knows a flag. The command does not run.
fn accepts(command: &str, flag: &str) -> bool {
    let words = if command == "quorate" { ["--version", flag] } else { [flag, "--help"] };
    let errors = String::from_utf8_lossy(&run(command, &words).stderr).into_owned();
    !["unexpected argument", "not defined", "unrecognized subcommand"]
        .iter()
        .any(|text| errors.contains(text))
}

/// Metrics and gRPC methods.
fn add_metrics(found: &mut Names, text: &str) {
    for line in text.lines() {
        found.extend(line.strip_prefix("# TYPE ").map(|rest| format!("metric {rest}")));
        let label = |name: &str| line.split(&format!("{name}=\"")).nth(1)?.split('"').next();
        if let (Some(service), Some(method)) = (label("grpc_service"), label("grpc_method")) {
            found.insert(format!("call /{service}/{method}"));
        }
    }
}

/// The keys in the JSON that commands print.
fn add_outputs(found: &mut Names, cluster: &Cluster, host: &str) {
    let store = tempfile::tempdir().unwrap();
    let endpoints = format!("--endpoints=http://{host}:2379");
    let store = store.path().to_str().unwrap();
    let mut add = |command: &str, output: Output| {
        let value = serde_json::from_slice(&output.stdout);
        let value = value.unwrap_or_else(|error| panic!("{command}: {error}: {output:?}"));
        add_keys(found, &format!("json {command} "), &value);
    };
    for (command, words) in [
        ("quorate explain", &["--json"][..]),
        ("quorate migrate check", &["--json"]),
        ("quorate migrate verify", &["--json"]),
        ("quorate bench put", &["--json", "--total=1", "--clients=1"]),
        ("quorate-backup save", &["--store", store, "--directory=d", "--name=n"]),
    ] {
        add(command, run(command, &[words, &[&endpoints]].concat()));
    }
    let user = User::of(cluster.world(), &cluster.ns.name);
    let mut status = user.run_with_input(&["quorate", "status", "q", "-o", "json"], "");
    // The other values have the fields of the CRDs, of which some are only present for a while.
    let mut value: Value = serde_json::from_slice(&status.stdout).unwrap();
    for (_, other) in value.as_object_mut().unwrap().iter_mut().filter(|(key, _)| *key != "members")
    {
        *other = Value::Null;
    }
    status.stdout = value.to_string().into();
    add("kubectl-quorate status", status);
}

fn run(command: &str, arguments: &[&str]) -> Output {
    let mut words = command.split(' ');
    // In the long suites, only the member and `quorate-backup` are release builds.
    let program = match words.next().unwrap() {
        "quorate-operator" => crate::operator::program(),
        "kubectl-quorate" => crate::plugin::plugin(),
        name => testkit::quorate().with_file_name(name),
    };
    Command::new(program).env_clear().args(words).args(arguments).output().unwrap()
}

fn first_name(text: &str) -> &str {
    let is_end = |letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter);
    text.split(is_end).next().unwrap_or_default()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text_of(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
