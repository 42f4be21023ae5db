//! A process with the etcd3 client of Patroni, which uses the JSON gateway. `primary.py` is its script.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{ChildStdout, Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use testkit::Process;

use crate::ways::Way;

/// Each way with its tool, a virtual environment of Python.
pub(crate) const VERSIONS: [(Way, &str); 2] =
    [(Way::Patroni30, "patroni-3.0"), (Way::Patroni41, "patroni-4.1")];

#[derive(Debug)]
pub(crate) struct Primary {
    pub(crate) way: Way,
    tool: &'static str,
    process: Process,
    output: BufReader<ChildStdout>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Outcome {
    /// The error of each cycle that began during the fault. After one, Patroni demotes PostgreSQL.
    pub(crate) cycles: Vec<Option<String>>,
    pub(crate) has_lost_key: bool,
}

/// Starts one primary of each version. They use the first URL until it fails.
pub(crate) fn start(urls: &[String], dir: &Path) -> Result<Vec<Primary>> {
    let script = dir.join("primary.py");
    fs::write(&script, include_str!("../primary.py"))?;
    let start = |(way, tool)| {
        let environment = testkit::tool(tool).with_context(|| format!("{tool} is missing"))?;
        let mut command = Command::new(environment.join("bin/python"));
        command.arg(&script).arg(tool).args(urls);
        let log = File::create(dir.join(format!("{tool}.log")))?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let mut process = Process::spawn(&mut command);
        let output = BufReader::new(process.stdout.take().context("the output is a pipe")?);
        Ok(Primary { way, tool, process, output })
    };
    VERSIONS.into_iter().map(start).collect()
}

impl Primary {
    pub(crate) fn await_connection(&mut self) -> Result<()> {
        self.read_line().map(drop)
    }

    /// Nothing renews the key before the fault begins, so that must follow soon.
    pub(crate) fn take_leader_key(&mut self) -> Result<()> {
        self.advance()?;
        self.read_line().map(drop)
    }

    /// Announces the beginning of the fault, and with the second call its end.
    pub(crate) fn advance(&mut self) -> Result<()> {
        let input = self.process.stdin.as_mut().context("the input is a pipe")?;
        writeln!(input).with_context(|| format!("Patroni has exited; see {}.log", self.tool))
    }

    /// Ends the process, after the members have returned.
    pub(crate) fn finish(mut self) -> Result<Outcome> {
        self.advance()?;
        Ok(serde_json::from_str(&self.read_line()?)?)
    }

    fn read_line(&mut self) -> Result<String> {
        let mut line = String::new();
        ensure!(self.output.read_line(&mut line)? > 0, "Patroni has exited; see {}.log", self.tool);
        Ok(line)
    }
}
