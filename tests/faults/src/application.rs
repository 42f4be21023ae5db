//! The process with the gRPC clients. `tests/tools/go-clients/faultload/main.go` lists its commands.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use serde::de::DeserializeOwned;
use testkit::Process;

/// Longer than all timeouts of one command together.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(240);

/// All waits during a fault are waits for the application, so that one place notices an interruption.
#[derive(Debug)]
pub(crate) struct Application {
    process: Process,
    inputs: Receiver<Input>,
}

#[derive(Debug)]
enum Input {
    Answer(String),
    Exited,
    /// The input of this process has closed.
    Interrupted,
}

impl Application {
    pub(crate) fn start(endpoints: &[String], dir: &Path) -> Result<Application> {
        let mut command = Command::new(testkit::tool("faultload").context("faultload is missing")?);
        let log = File::create(dir.join("client.log"))?;
        command.args(endpoints).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let mut process = Process::spawn(&mut command);
        let output = BufReader::new(process.stdout.take().context("the output is a pipe")?);
        let (sender, inputs) = channel();
        let interruption = sender.clone();
        std::thread::spawn(move || {
            let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
            interruption.send(Input::Interrupted)
        });
        std::thread::spawn(move || {
            let answers = output.lines().map_while(Result::ok).map(Input::Answer);
            answers.chain([Input::Exited]).try_for_each(|input| sender.send(input))
        });
        Ok(Application { process, inputs })
    }

    /// Executes a command, and returns its answer.
    pub(crate) fn ask<T: DeserializeOwned>(&mut self, command: &str) -> Result<T> {
        let input = self.process.stdin.as_mut().context("the input is a pipe")?;
        writeln!(input, "{command}").context("the client has exited; see client.log")?;
        let answer = self.receive(ANSWER_TIMEOUT)?;
        let answer = answer.with_context(|| format!("the client does not answer `{command}`"))?;
        Ok(serde_json::from_str(&answer)?)
    }

    /// Executes a command whose answer does not matter.
    pub(crate) fn execute(&mut self, command: &str) -> Result<()> {
        self.ask::<serde_json::Value>(command).map(drop)
    }

    /// Lets the application run.
    pub(crate) fn run_until(&self, deadline: Instant) -> Result<()> {
        self.receive(deadline.saturating_duration_since(Instant::now())).map(drop)
    }

    fn receive(&self, timeout: Duration) -> Result<Option<String>> {
        match self.inputs.recv_timeout(timeout) {
            Ok(Input::Answer(answer)) => Ok(Some(answer)),
            Err(RecvTimeoutError::Timeout) => Ok(None),
            Ok(Input::Interrupted) => bail!("interrupted"),
            Ok(Input::Exited) | Err(RecvTimeoutError::Disconnected) => {
                bail!("the client has exited; see client.log")
            }
        }
    }
}
