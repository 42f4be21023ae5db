//! The text of a log line, in the two formats of etcd.
//!
//! Scripts cut lines by position, so the order is etcd's: `level`, `ts`, `caller`, `msg`, and then
//! the fields as the statement lists them.

use std::fmt::{self, Write as _};

use jiff::Timestamp;
use serde_json::Value;
use tracing::field::{Field, Visit};
use tracing::{Event, Level};

/// A longer text in a line is cut off. The keys of one request could otherwise displace all lines
/// in a queue.
pub(crate) const LOG_VALUE_BYTES_MAX: usize = 64 << 10;

/// `--log-format`
#[derive(Clone, Copy)]
pub(super) enum Format {
    Json,
    Console,
}

pub(super) struct Line {
    pub level: Level,
    /// The module that has logged it, for the journal.
    pub package: &'static str,
    /// Ends with a newline.
    pub text: String,
}

impl Line {
    pub(super) fn plain(text: &str) -> Line {
        Line { level: Level::ERROR, package: module_path!(), text: format!("{text}\n") }
    }
}

impl Format {
    pub(super) fn event(self, event: &Event<'_>) -> Line {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let metadata = event.metadata();
        if metadata.target() == "raft" {
            fields.add("logger", "raft".into());
        }
        let module = metadata.module_path().unwrap_or("quorate");
        let caller = format!("{module}:{}", metadata.line().unwrap_or(0));
        self.line(*metadata.level(), metadata.target(), &caller, fields)
    }

    /// The line that marks a gap in an output.
    pub(super) fn dropped(self, lines: u64) -> Line {
        let mut fields = Fields {
            message: "dropped log lines: this output was not read in time, or could not be written"
                .to_owned(),
            ..Fields::default()
        };
        fields.add("dropped-lines", lines.into());
        let caller = concat!(module_path!(), ":", line!());
        self.line(Level::WARN, module_path!(), caller, fields)
    }

    fn line(self, level: Level, package: &'static str, caller: &str, fields: Fields) -> Line {
        let name = match level {
            Level::ERROR => "error",
            Level::WARN => "warn",
            Level::INFO => "info",
            _ => "debug",
        };
        let now = Timestamp::now();
        let Fields { message, others } = fields;
        let text = match (self, others.strip_prefix(',')) {
            (Format::Json, _) => format!(
                "{{\"level\":\"{name}\",\"ts\":\"{now:.6}\",\"caller\":\"{caller}\",\"msg\":{}{others}}}\n",
                Value::from(message)
            ),
            (Format::Console, None) => format!("{now:.6}\t{name}\t{caller}\t{message}\n"),
            (Format::Console, Some(others)) => {
                format!("{now:.6}\t{name}\t{caller}\t{message}\t{{{others}}}\n")
            }
        };
        Line { level, package, text }
    }
}

#[derive(Default)]
struct Fields {
    message: String,
    /// Members of a JSON object, each after a comma.
    others: String,
}

impl Fields {
    /// etcd's keys have dashes instead of underscores.
    fn add(&mut self, name: &str, value: Value) {
        let _ = write!(self.others, ",\"{}\":{value}", name.replace('_', "-"));
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = format!("{value:?}");
        // tracing has no lists, and etcd logs URLs as an array.
        if field.name().ends_with("_urls")
            && let Ok(urls) = serde_json::from_str::<Vec<String>>(&text)
        {
            return self.add(field.name(), urls.into());
        }
        self.record_str(field, &text);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "message" {
            self.message = limited(value);
        } else {
            self.add(field.name(), limited(value).into());
        }
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field.name(), value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field.name(), value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field.name(), value.into());
    }
}

fn limited(text: &str) -> String {
    if text.len() <= LOG_VALUE_BYTES_MAX {
        return text.to_owned();
    }
    let start = &text[..text.floor_char_boundary(LOG_VALUE_BYTES_MAX)];
    format!("{start}... ({} bytes in all)", text.len())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tracing::Subscriber;
    use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

    use super::*;

    struct Capture(Format, mpsc::Sender<String>);

    impl<S: Subscriber> Layer<S> for Capture {
        fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
            self.1.send(self.0.event(event).text).unwrap();
        }
    }

    fn text_of(format: Format, log: impl FnOnce()) -> String {
        let (sender, lines) = mpsc::channel();
        let subscriber = tracing_subscriber::registry().with(Capture(format, sender));
        tracing::subscriber::with_default(subscriber, log);
        lines.recv().unwrap()
    }

    #[test]
    fn keys_have_the_order_of_etcd() {
        let log = || tracing::warn!(z_z = 1, peer_urls = ?["a", "b"], a = "\"\n", "a \"text\"");
        let fields = r#""z-z":1,"peer-urls":["a","b"],"a":"\"\n"}"#;
        let json = text_of(Format::Json, log);
        let parts: Vec<&str> = json.splitn(14, '"').collect();
        assert_eq!([parts[1], parts[3], parts[5], parts[9]], ["level", "warn", "ts", "caller"]);
        assert_eq!(parts[13], format!("msg\":\"a \\\"text\\\"\",{fields}\n"));
        let console = text_of(Format::Console, log);
        assert!(console.ends_with(&format!("\ta \"text\"\t{{{fields}\n")));
    }

    #[test]
    fn a_long_value_is_cut_between_characters() {
        let key = "€".repeat(LOG_VALUE_BYTES_MAX);
        let json = text_of(Format::Json, || tracing::info!(key, "long"));
        assert!(json.len() < LOG_VALUE_BYTES_MAX + 200);
        assert!(json.ends_with("€... (196608 bytes in all)\"}\n"));
    }
}
