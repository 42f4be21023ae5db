//! `bench-operator`: measures the operator's resource use and the write outages that its work
//! causes.
//!
//! `tests/kubetest/tests/operator/bench.rs` measures with release programs. This module prints the
//! figures as a table or as JSON and compares them with the targets. Progress goes to standard
//! error.
//!
//! Only a wrong result fails the command, because the figures also depend on the load of the machine.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::{Result, paths, steps, tools};

/// The values of `--only`, as defined in bench.rs.
const PARTS: &[&str] = &["ready", "outages", "rest", "many"];

/// Target for the API requests per minute and cluster when there is nothing to do.
const REQUESTS_AT_REST_MAX: f64 = 1.0;

const USAGE: &str = "cargo xtask bench-operator [--json] [--quick] [--only ready|outages|rest|many] [--rounds N] [--clusters N] [--rest SECONDS]";

/// The parsed command line.
#[derive(Debug, PartialEq, Eq)]
struct Options {
    json: bool,
    only: Option<String>,
    rounds: u64,
    clusters: u64,
    rest_s: u64,
}

/// `cargo xtask bench-operator`
pub(crate) fn command(arguments: &[String]) -> Result<()> {
    let options = Options::read(arguments)?;
    let figures = measure(&options)?;
    let targets = targets(&figures);
    if options.json {
        let targets: Vec<Value> = targets.iter().map(Target::json).collect();
        println!("{:#}", json!({"figures": figures, "targets": targets}));
    } else {
        print!("{}", table(&figures, &targets));
    }
    Ok(())
}

impl Options {
    fn read(arguments: &[String]) -> Result<Self> {
        let mut options = Self { json: false, only: None, rounds: 3, clusters: 200, rest_s: 120 };
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            let mut value =
                || arguments.next().ok_or_else(|| format!("{argument} needs a value: {USAGE}"));
            let number = |text: &String| {
                text.parse()
                    .ok()
                    .filter(|number| *number > 0)
                    .ok_or_else(|| format!("{argument} {text:?}: expected a number above 0"))
            };
            match argument.as_str() {
                "--json" => options.json = true,
                "--quick" => {
                    options.rounds = 1;
                    options.clusters = 50;
                    options.rest_s = 40;
                }
                "--rounds" => options.rounds = number(value()?)?,
                "--clusters" => options.clusters = number(value()?)?,
                "--rest" => options.rest_s = number(value()?)?,
                "--only" => {
                    let part = value()?;
                    if !PARTS.contains(&part.as_str()) {
                        let parts = PARTS.join(", ");
                        return Err(format!("--only {part:?}: expected one of {parts}"));
                    }
                    options.only = Some(part.clone());
                }
                _ => return Err(format!("unknown argument {argument:?}: {USAGE}")),
            }
        }
        Ok(options)
    }
}

/// Builds the programs, runs the measurement and reads its figures.
fn measure(options: &Options) -> Result<Value> {
    if let Some(missing) = tools::ensure(&["etcd", "kube", "kubeload"]).into_values().next() {
        return Err(missing);
    }
    crate::build::release_member()?;
    run(&mut steps::cargo(&["build", "--release", "--package=quorate-operator"]))?;
    let target = std::env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| paths::workspace().join("target"), PathBuf::from);
    let release = paths::workspace().join(target).join("release");
    let file = std::env::temp_dir().join(format!("quorate-bench-operator-{}", std::process::id()));
    let settings = json!({
        "only": options.only, "rounds": options.rounds, "clusters": options.clusters, "rest_s": options.rest_s,
    });
    // `--workspace` selects the same features as `make test`, so that its build is reused.
    let arguments = [
        "test",
        "--workspace",
        "--test",
        "operator",
        "--",
        "--exact",
        "bench::figures",
        "--ignored",
        "--nocapture",
    ];
    let ran = run(steps::cargo(&arguments)
        .env("QUORATE_TOOLS", paths::tools_dir())
        .env("QUORATE_BIN", release.join("quorate"))
        .env("QUORATE_OPERATOR_BIN", release.join("quorate-operator"))
        .env("QUORATE_BENCH", settings.to_string())
        .env("QUORATE_FIGURES", &file));
    let text = fs::read_to_string(&file);
    // The file does not exist if the measurement failed.
    let _ = fs::remove_file(&file);
    ran?;
    let text = text.map_err(|error| {
        format!("the measurement wrote no figures: {}: {error}", file.display())
    })?;
    serde_json::from_str(&text).map_err(|error| format!("the figures are not valid JSON: {error}"))
}

/// Runs a program and redirects its standard output to standard error, because standard output is
/// for the figures.
fn run(command: &mut Command) -> Result<()> {
    let status = command
        .stdin(Stdio::null())
        .stdout(io::stderr())
        .status()
        .map_err(|error| format!("cannot start {}: {error}", steps::command_line(command)))?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("{} failed ({status})", steps::command_line(command)))
    }
}

/// An upper bound for a figure.
#[derive(Debug)]
struct Target {
    name: String,
    value: f64,
    max: f64,
}

impl Target {
    fn is_met(&self) -> bool {
        self.value <= self.max
    }

    fn json(&self) -> Value {
        json!({"name": self.name, "value": self.value, "max": self.max, "met": self.is_met()})
    }
}

/// The targets for which there are figures.
///
/// The operator needs its lease and its watches for one cluster as for a thousand. Their requests
/// are therefore not counted for a single cluster, but are for many clusters.
fn targets(figures: &Value) -> Vec<Target> {
    let mut targets = Vec::new();
    let mut add = |name: String, value: Option<f64>| {
        targets.extend(value.map(|value| Target { name, value, max: REQUESTS_AT_REST_MAX }));
    };
    let single = &figures["rest"];
    add("API requests per minute for one idle cluster".to_owned(), per_minute(single, &["others"]));
    let many = &figures["many"];
    let clusters = many["clusters"].as_f64().unwrap_or(1.0);
    add(
        format!("API requests per minute and idle cluster, with {clusters} clusters"),
        per_minute(many, &["others", "leases", "watches"]).map(|all| all / clusters),
    );
    targets
}

/// Requests of these kinds per minute while the operator is idle.
fn per_minute(part: &Value, kinds: &[&str]) -> Option<f64> {
    let rest = &part["rest"];
    let seconds = rest["seconds"].as_f64()?;
    let count: f64 = kinds.iter().filter_map(|kind| rest["requests"][kind].as_f64()).sum();
    Some(count * 60.0 / seconds)
}

fn table(figures: &Value, targets: &[Target]) -> String {
    let mut lines = Vec::new();
    if figures["ready"].is_array() {
        lines.extend(ready(&figures["ready"]));
    }
    if figures["outages"].is_array() {
        lines.extend(outages(&figures["outages"]));
    }
    if figures["rest"].is_object() {
        lines.push(String::new());
        lines.push("idle, one cluster of three".to_owned());
        lines.extend(rest(&figures["rest"]));
    }
    if figures["many"].is_object() {
        lines.extend(many(&figures["many"]));
    }
    lines.push(String::new());
    for target in targets {
        let verdict = if target.is_met() { "met" } else { "MISSED" };
        lines.push(format!(
            "{}: {:.2}, {:.2}x of the target {:.2}: {verdict}",
            target.name,
            target.value,
            target.value / target.max,
            target.max
        ));
    }
    lines.join("\n") + "\n"
}

fn ready(rows: &Value) -> Vec<String> {
    let mut lines = vec![
        String::new(),
        format!("{:<44}{:>10}{:>20}{:>10}", "from apply to Ready", "median s", "all s", "requests"),
    ];
    for row in rows.as_array().into_iter().flatten() {
        let name =
            format!("members {}, minHealthySeconds {}", row["members"], row["min_healthy_s"]);
        let seconds = numbers(&row["seconds"]);
        let requests = median(&numbers(&row["requests"]));
        lines.push(format!(
            "{name:<44}{:>10.1}{:>20}{requests:>10.0}",
            median(&seconds),
            joined(&seconds, 1)
        ));
    }
    lines
}

fn outages(rows: &Value) -> Vec<String> {
    let mut lines = vec![
        String::new(),
        format!(
            "{:<44}{:>10}{:>20}{:>10}",
            "longest time without a write, ms", "median", "all", "took s"
        ),
    ];
    for row in rows.as_array().into_iter().flatten() {
        let gaps = numbers(&row["longest_ms"]);
        lines.push(format!(
            "{:<44}{:>10.0}{:>20}{:>10.1}",
            row["operation"].as_str().unwrap_or_default(),
            median(&gaps),
            joined(&gaps, 0),
            median(&numbers(&row["took_s"]))
        ));
    }
    lines
}

fn many(many: &Value) -> Vec<String> {
    let clusters = many["clusters"].as_f64().unwrap_or(1.0);
    let created = &many["created"];
    let restart = &many["restart"];
    let mut lines = vec![String::new(), format!("{clusters} clusters of one member")];
    let mut line = |name: &str, value: String| lines.push(format!("  {name:<46}{value:>16}"));
    let requests = |part: &Value| part["requests"]["others"].as_f64().unwrap_or_default();
    line("operator without clusters, MiB", mib(&many["alone"]));
    line("until all clusters are Ready, s", number(&created["seconds"], 1));
    line("API requests per cluster", format!("{:.1}", requests(created) / clusters));
    line("CPU time of the operator, s", number(&created["cpu_s"], 2));
    line("operator with all clusters, MiB", mib(&created["resources"]));
    lines.push("  idle".to_owned());
    lines.extend(rest(many));
    let mut line = |name: &str, value: String| lines.push(format!("  {name:<46}{value:>16}"));
    line("all members: CPU time while idle, s", number(&many["members_at_rest"]["cpu_s"], 1));
    line(
        "all members: resident memory, MiB",
        format!(
            "{:.0}",
            many["members_at_rest"]["resident_kib"].as_f64().unwrap_or_default() / 1024.0
        ),
    );
    for (command, seconds) in many["plugin_s"].as_object().into_iter().flatten() {
        line(&format!("kubectl quorate {command}, s"), number(seconds, 2));
    }
    line("operator restart: until all are reconciled, s", number(&restart["reconciled_s"], 2));
    line("operator restart: API requests", format!("{:.0}", requests(restart)));
    line("operator restart: CPU time until idle, s", number(&restart["cpu_s"], 2));
    line("operator after the restart, MiB", mib(&restart["resources"]));
    lines
}

/// Formats resident and, in parentheses, anonymous memory.
fn mib(resources: &Value) -> String {
    let mib = |name: &str| resources[name].as_f64().unwrap_or_default() / 1024.0;
    format!("{:.1} ({:.1})", mib("resident_kib"), mib("anonymous_kib"))
}

fn rest(part: &Value) -> Vec<String> {
    let rest = &part["rest"];
    let mut text = Vec::new();
    let mut line = |name: &str, value: String| text.push(format!("  {name:<46}{value:>16}"));
    let minute = |kinds: &[&str]| format!("{:.2}", per_minute(part, kinds).unwrap_or_default());
    line("measured time, s", number(&rest["seconds"], 0));
    line("API requests per minute: lease", minute(&["leases"]));
    line("API requests per minute: watches renewed", minute(&["watches"]));
    line("API requests per minute: all others", minute(&["others"]));
    line("reconciles", number(&rest["reconciles"], 0));
    let cpu = rest["cpu_s"].as_f64().unwrap_or_default();
    let seconds = rest["seconds"].as_f64().unwrap_or(1.0);
    line("CPU, % of a core", format!("{:.2}", cpu * 100.0 / seconds));
    line("resident (anonymous), MiB", mib(&rest["resources"]));
    line(
        "threads, descriptors",
        format!("{}, {}", rest["resources"]["threads"], rest["resources"]["descriptors"]),
    );
    text
}

fn numbers(values: &Value) -> Vec<f64> {
    values.as_array().into_iter().flatten().filter_map(Value::as_f64).collect()
}

fn median(numbers: &[f64]) -> f64 {
    let mut sorted = numbers.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len() / 2).copied().unwrap_or_default()
}

fn joined(numbers: &[f64], places: usize) -> String {
    let arguments: Vec<String> =
        numbers.iter().map(|number| format!("{number:.places$}")).collect();
    arguments.join(" ")
}

fn number(value: &Value, places: usize) -> String {
    format!("{:.places$}", value.as_f64().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn the_command_line_is_parsed_or_the_error_names_the_argument() {
        let options = Options::read(&arguments("--quick --json --only rest --rest 60"))
            .expect("all arguments are valid");
        assert_eq!(
            options,
            Options {
                json: true,
                only: Some("rest".to_owned()),
                rounds: 1,
                clusters: 50,
                rest_s: 60,
            }
        );
        let wrong =
            |text: &str| Options::read(&arguments(text)).expect_err("an argument is invalid");
        assert!(wrong("--only all").contains("expected one of ready, outages"));
        assert!(wrong("--rounds 0").contains("above 0"));
        assert!(wrong("--rounds").contains("needs a value"));
        assert!(wrong("--fast").contains("unknown argument"));
    }

    #[test]
    fn targets_apply_per_minute_and_cluster() {
        let rest = |others: u32| json!({"seconds": 30.0, "requests": {"watches": 3, "leases": 6, "others": others}});
        let figures = |single: u32, many: u32| {
            json!({
                "rest": {"clusters": 1, "rest": rest(single)},
                "many": {"clusters": 20, "rest": rest(many)},
            })
        };
        let verdicts = |figures: &Value| -> Vec<bool> {
            targets(figures).iter().map(Target::is_met).collect()
        };
        assert_eq!(verdicts(&figures(0, 1)), [true, true]);
        assert_eq!(verdicts(&figures(1, 2)), [false, false]);
        assert!(verdicts(&json!({"ready": []})).is_empty());
        let text = table(&figures(1, 1), &targets(&figures(1, 1)));
        assert!(
            text.contains("one idle cluster: 2.00, 2.00x of the target 1.00: MISSED"),
            "{text}"
        );
        assert!(text.contains("with 20 clusters: 1.00, 1.00x of the target 1.00: met"), "{text}");
    }
}
