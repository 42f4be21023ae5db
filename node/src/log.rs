//! The log: JSON lines with etcd's keys (`level`, `ts`, `caller`, `msg`), or plain text.

use std::fmt;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;

use anyhow::{Context as _, Result};
use jiff::Timestamp;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::config::log::Log;
use crate::journal::{self, Journal};
use crate::rotation::RotatedFile;

/// Starts logging.
pub(crate) fn start(log: &Log) -> Result<()> {
    let level = match log.level.as_str() {
        "debug" => LevelFilter::DEBUG,
        "info" => LevelFilter::INFO,
        "warn" => LevelFilter::WARN,
        _ => LevelFilter::ERROR,
    };
    let mut outputs = Vec::new();
    for name in &log.outputs {
        outputs.push(match name.as_str() {
            "default" | "stderr" => Output::Stderr,
            "stdout" => Output::Stdout,
            journal::OUTPUT => Output::Journal(Journal::open().with_context(|| {
                format!(
                    "--log-outputs={name}: can't find journal at {}; start systemd-journald, or use stderr",
                    journal::SOCKET
                )
            })?),
            path if let Some(rotation) = log.rotation => Output::Rotated(
                RotatedFile::new(path.into(), rotation)
                    .context("the thread that removes old log files cannot start")?,
            ),
            path => Output::File(
                std::fs::OpenOptions::new()
                    .create(true)
                    .append(true)
                    .mode(0o600)
                    .open(path)
                    .with_context(|| format!("--log-outputs={path} cannot be opened"))?
                    .into(),
            ),
        });
    }
    tracing_subscriber::registry()
        .with(
            Lines {
                json: log.json,
                outputs,
            }
            .with_filter(level),
        )
        .try_init()
        .context("logging was started twice")
}

enum Output {
    Stderr,
    Stdout,
    Journal(Journal),
    File(std::sync::Arc<std::fs::File>),
    Rotated(RotatedFile),
}

struct Lines {
    json: bool,
    outputs: Vec<Output>,
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Lines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let metadata = event.metadata();
        let caller = format!(
            "{}:{}",
            metadata.module_path().unwrap_or("quorate"),
            metadata.line().unwrap_or(0)
        );
        let level = match *metadata.level() {
            Level::ERROR => "error",
            Level::WARN => "warn",
            Level::INFO => "info",
            _ => "debug",
        };
        let now = format!("{:.6}", Timestamp::now());
        let line = if self.json {
            let mut object = serde_json::Map::new();
            object.insert("level".into(), level.into());
            object.insert("ts".into(), now.into());
            object.insert("caller".into(), caller.into());
            object.insert("msg".into(), fields.message.into());
            object.extend(fields.others);
            serde_json::Value::Object(object).to_string()
        } else {
            let others = serde_json::Value::Object(fields.others).to_string();
            format!("{now}\t{level}\t{caller}\t{}\t{others}", fields.message)
        };
        for output in &self.outputs {
            // The member continues if its log cannot be written.
            let _ = match output {
                Output::Stderr => writeln!(std::io::stderr(), "{line}"),
                Output::Stdout => writeln!(std::io::stdout(), "{line}"),
                Output::Journal(journal) => journal
                    .send(*metadata.level(), metadata.target(), &line)
                    .or_else(|_| writeln!(std::io::stderr(), "{line}")),
                Output::Rotated(file) => file
                    .write(format!("{line}\n").as_bytes())
                    .or_else(|_| writeln!(std::io::stderr(), "{line}")),
                Output::File(file) => writeln!(file.make_writer(), "{line}"),
            };
        }
    }
}

#[derive(Default)]
struct Fields {
    message: String,
    others: serde_json::Map<String, serde_json::Value>,
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            self.message = format!("{value:?}");
        } else {
            self.others.insert(name(field), format!("{value:?}").into());
        }
    }
    fn record_str(&mut self, field: &Field, value: &str) {
        self.others.insert(name(field), value.into());
    }
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.others.insert(name(field), value.into());
    }
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.others.insert(name(field), value.into());
    }
    fn record_bool(&mut self, field: &Field, value: bool) {
        self.others.insert(name(field), value.into());
    }
}

/// etcd's keys have dashes instead of underscores.
fn name(field: &Field) -> String {
    field.name().replace('_', "-")
}
