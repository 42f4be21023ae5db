//! Has etcd's Go client send the traffic: `tests/tools/go-clients/kubetraffic`, which describes the
//! messages on its standard input and output.

use std::fmt;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};

use super::traffic::{Action, Object, RESOURCES, Traffic};
use super::{API_SERVERS, EVENT, READ, WRITE};
use crate::common::Ready;
use crate::cpu;
use crate::load::{Outcome, Plan};

/// Those of the case. The program measures from the moment at which a request was due.
const KINDS: &[&str] = &["write", "read", "event after the write was due"];

/// The program's exit status if the cluster rejects calls or does not answer them in time.
const OVERLOADED: i32 = 3;

/// The error of a load that the cluster did not keep up with.
#[derive(Debug)]
pub struct Overloaded;

impl fmt::Display for Overloaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the cluster did not keep up with the Go client; try fewer --nodes")
    }
}

impl std::error::Error for Overloaded {}

/// `from_cache` selects the watches and reads of Kubernetes 1.38.
pub(super) fn run(
    program: &Path,
    traffic: Traffic,
    from_cache: bool,
    plan: &Plan,
    ready: Ready<'_>,
) -> Result<Outcome> {
    if let Some(endpoint) = plan.endpoints.iter().find(|endpoint| connect::has_tls(endpoint)) {
        bail!("{endpoint} uses TLS, and --go-client expects plain HTTP; leave out --go-client");
    }
    ensure!(
        !plan.access.target.has_credentials(),
        "a user or a token is set, and --go-client expects a cluster without auth; leave out --go-client"
    );
    let mut command = Command::new(program);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().with_context(|| {
            format!("cannot start {}; `make tools` builds it as kubetraffic", program.display())
        })?;
    let outcome = converse(&mut child, &describe(traffic, from_cache, plan), ready);
    // Its standard input is closed now, which ends the program.
    let status = child.wait()?;
    ensure!(status.code() != Some(OVERLOADED), Overloaded);
    outcome.with_context(|| format!("{} ended with {status}", program.display()))
}

fn describe(traffic: Traffic, from_cache: bool, plan: &Plan) -> Value {
    let resources = RESOURCES.iter().enumerate().map(|(resource, about)| {
        let keys = (0..about.objects(traffic.nodes))
            .map(|number| String::from_utf8_lossy(&Object { resource, number }.key()).into_owned());
        let keys: Vec<String> = keys.collect();
        json!({"Prefix": about.prefix, "ValueBytes": about.value_bytes, "Keys": keys})
    });
    let arrivals = traffic.schedule().into_iter().map(|arrival| {
        let (action, object) = match arrival.action {
            Action::Update(object) => ("update", object),
            Action::Read(object) => ("read", object),
            Action::Compact => ("compact", Object { resource: 0, number: 0 }),
        };
        json!({
            "At": arrival.at.as_nanos() as u64,
            "Action": action,
            "Resource": object.resource,
            "Object": object.number,
        })
    });
    json!({
        "Endpoints": plan.endpoints.iter().cycle().take(API_SERVERS).collect::<Vec<_>>(),
        "ReadsFromCache": from_cache,
        "Resources": resources.collect::<Vec<_>>(),
        "Arrivals": arrivals.collect::<Vec<_>>(),
    })
}

fn converse(child: &mut Child, description: &Value, ready: Ready<'_>) -> Result<Outcome> {
    let pid = child.id();
    let mut input = child.stdin.take().expect("it is piped");
    let mut answers = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    let mut ask = |message: &Value| -> Result<String> {
        input.write_all(format!("{message}\n").as_bytes())?;
        Ok(answers.next().context("it gave no result; its own message is above")??)
    };
    ask(description)?;
    ready()?;
    let cpu = cpu::of(pid)?;
    let start = Instant::now();
    let result = ask(&json!(true))?;

    let mut outcome = Outcome::new("kubernetes", KINDS);
    outcome.elapsed = start.elapsed();
    outcome.client_cpu = cpu::of(pid)?.saturating_sub(cpu);
    let result: Value = serde_json::from_str(&result)?;
    outcome.bytes = result["Bytes"].as_u64().context("its result has no Bytes")?;
    for (kind, name) in [(WRITE, "Writes"), (READ, "Reads"), (EVENT, "Events")] {
        for latency in result[name].as_array().into_iter().flatten() {
            let latency = latency.as_u64().context("its result has a latency that is no number")?;
            outcome.record(kind, Duration::from_nanos(latency));
        }
    }
    Ok(outcome)
}
