//! Forwards the log messages of raft-rs from slog to tracing.

use std::fmt::{Arguments, Write as _};

use slog::{Drain, KV as _, Key, Level, Never, OwnedKVList, Record, Serializer};

/// Forwards messages of level info and above. At lower levels raft-rs logs each message that it
/// sends, and formatting the text would take longer than sending the message.
struct ToTracing;

impl Drain for ToTracing {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> Result<(), Never> {
        if !record.level().is_at_least(Level::Info) {
            return Ok(());
        }
        let mut text = Text::new(record.msg().to_string());
        // Writing to a string does not fail.
        let _ = record.kv().serialize(record, &mut text);
        let _ = values.serialize(record, &mut text);
        let text = text.finish();
        match record.level() {
            Level::Critical | Level::Error => tracing::error!(target: "raft", "{text}"),
            Level::Warning => tracing::warn!(target: "raft", "{text}"),
            _ => tracing::info!(target: "raft", "{text}"),
        }
        Ok(())
    }
}

/// A message of raft-rs with its values.
struct Text {
    message: String,
    values: String,
    id: u64,
    term: u64,
}

impl Text {
    fn new(message: String) -> Text {
        Text { message, values: String::new(), id: 0, term: 0 }
    }

    /// The messages of an election get etcd's words, which analysers of logs count.
    fn finish(self) -> String {
        let Text { message, values, id, term } = self;
        if message == "starting a new election" {
            format!("{id:x} is starting a new election at term {term}")
        } else if message.starts_with("became ") || message.starts_with("stepped down ") {
            format!("{id:x} {message}")
        } else {
            message + &values
        }
    }
}

/// Keys whose values are member IDs, which users know in hexadecimal.
const MEMBERS: &[&str] = &["from", "id", "leader id", "leader_id", "raft_id", "to", "vote"];

impl Serializer for Text {
    fn emit_arguments(&mut self, key: Key, value: &Arguments<'_>) -> slog::Result {
        Ok(write!(self.values, ", {key}: {value}")?)
    }

    fn emit_u64(&mut self, key: Key, value: u64) -> slog::Result {
        match key {
            "raft_id" => self.id = value,
            "term" => self.term = value,
            _ => {}
        }
        if MEMBERS.contains(&key) {
            return Ok(write!(self.values, ", {key}: {value:x}")?);
        }
        Ok(write!(self.values, ", {key}: {value}")?)
    }
}

/// Returns the logger for raft-rs.
pub(crate) fn logger() -> slog::Logger {
    slog::Logger::root(ToTracing, slog::o!())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_follow_the_message_unless_etcd_has_it_too() {
        let text = |message: &str| {
            let mut text = Text::new(message.to_owned());
            text.emit_u64("term", 12).unwrap();
            text.emit_u64("raft_id", 0x8211_f1d0).unwrap();
            text.finish()
        };
        assert_eq!(text("newRaft"), "newRaft, term: 12, raft_id: 8211f1d0");
        assert_eq!(text("became leader at term 12"), "8211f1d0 became leader at term 12");
        assert_eq!(
            text("starting a new election"),
            "8211f1d0 is starting a new election at term 12"
        );
    }
}
