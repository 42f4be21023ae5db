//! Splits a stream of bytes into JSON objects, and limits each before it is parsed.
//!
//! Only strings and brackets are recognized; the parser finds all other mistakes.

use api::Code;
use bytes::{Buf as _, Bytes};

use crate::config::Config;
use crate::limits::intake::Intake;
use crate::limits::memory::{self, Held};
use crate::limits::{Limit, LimitCounts};
use crate::status::Status;

/// A request in JSON may have this many times the size limit of a message. Base64 needs a third more
/// than its data, and twice that from encoders that escape `/`.
const JSON_BYTES_FACTOR: usize = 3;

/// Levels of objects and arrays, which the parser visits recursively. The deepest valid transaction
/// has 97.
pub const JSON_DEPTH_MAX: usize = 120;

/// A request may have this many values for each operation that a transaction may have. A parsed value
/// takes hundreds of bytes. The largest operation is a range with all its fields.
pub const JSON_VALUES_PER_OPERATION: usize = 16;

/// The text of one object.
#[derive(Debug)]
pub(crate) struct Object {
    pub text: Bytes,
    /// At least the number of values in it.
    pub values: usize,
}

/// Why a request was not accepted.
#[derive(Debug)]
pub(crate) enum Rejected {
    /// It is not JSON, or not the method's message.
    Invalid(Status),
    /// It exceeds a limit, or the connection has failed.
    Other(Status),
}

impl From<Status> for Rejected {
    fn from(status: Status) -> Self {
        Self::Other(status)
    }
}

impl From<Rejected> for Status {
    fn from(rejected: Rejected) -> Self {
        let (Rejected::Invalid(status) | Rejected::Other(status)) = rejected;
        status
    }
}

/// The state between two parts of the stream. It is not used again after an error.
#[derive(Debug, Default)]
pub(crate) struct Splitter {
    bytes_max: usize,
    values_max: usize,
    /// The beginning of an object from earlier parts.
    buffer: Vec<u8>,
    held: Held,
    depth: usize,
    values: usize,
    in_string: bool,
    after_backslash: bool,
}

/// The size limit of a request in JSON.
pub(crate) fn json_bytes_max(config: &Config) -> usize {
    config.message_bytes_max().saturating_mul(JSON_BYTES_FACTOR)
}

/// The limit of [`Object::values`].
pub(super) fn json_values_max(config: &Config) -> usize {
    apply::check::operations_max(config.max_txn_ops).saturating_mul(JSON_VALUES_PER_OPERATION)
}

/// Counts a request of more than `max` bytes, and returns its error.
pub(super) fn too_large(max: usize, limits: &LimitCounts) -> Status {
    limits.count(Limit::JsonSize);
    let text = format!(
        "quorate: the request has more than {max} bytes of JSON: send a smaller one, or raise --max-request-bytes"
    );
    Status::new(Code::ResourceExhausted, text)
}

impl Splitter {
    pub(crate) fn new(bytes_max: usize, values_max: usize) -> Self {
        Self { bytes_max, values_max, ..Self::default() }
    }

    /// Whether an object has begun and not ended.
    pub(super) fn is_within_object(&self) -> bool {
        self.depth > 0
    }

    /// Waits until there is memory for another part of the object that has begun.
    pub(super) async fn room(&mut self) {
        self.held.room().await;
    }

    /// Takes bytes from `part` up to the end of the next object, or all if none ends in it.
    pub(crate) fn take(
        &mut self,
        part: &mut Bytes,
        intake: &Intake,
    ) -> Result<Option<Object>, Rejected> {
        if !self.is_within_object() {
            let is_space = |byte: &&u8| matches!(byte, b' ' | b'\t' | b'\r' | b'\n');
            part.advance(part.iter().take_while(is_space).count());
            match part.first() {
                None => return Ok(None),
                Some(b'{') => self.values = 0,
                Some(other) => return Err(no_object(*other)),
            }
        }
        let length = self.scan(part, &intake.limits)?;
        if self.buffer.len() + length > self.bytes_max {
            return Err(too_large(self.bytes_max, &intake.limits).into());
        }
        let mut text = part.split_to(length);
        if self.buffer.len() + length > memory::SMALL_BYTES_MAX {
            self.held.grow_to(&intake.memory, self.buffer.len() + length)?;
        }
        if self.is_within_object() {
            self.buffer.extend_from_slice(&text);
            return Ok(None);
        }
        // Usually an object is within one part, and needs no copy.
        if !self.buffer.is_empty() {
            self.buffer.extend_from_slice(&text);
            text = std::mem::take(&mut self.buffer).into();
        }
        Ok(Some(Object {
            text: std::mem::take(&mut self.held).attach_to(text),
            values: self.values,
        }))
    }

    /// The number of bytes that belong to the current object.
    fn scan(&mut self, part: &[u8], limits: &LimitCounts) -> Result<usize, Status> {
        let mut rest = part.iter();
        loop {
            if self.after_backslash && rest.next().is_some() {
                self.after_backslash = false;
            }
            let next = if self.in_string {
                rest.find(|byte| matches!(byte, b'"' | b'\\'))
            } else {
                rest.next()
            };
            match next {
                None => return Ok(part.len()),
                Some(b'"') => self.in_string = !self.in_string,
                Some(b'\\') => self.after_backslash = self.in_string,
                Some(b',') => self.count_value(limits)?,
                Some(b'{' | b'[') => {
                    self.depth += 1;
                    if self.depth > JSON_DEPTH_MAX {
                        return Err(too_deep(limits));
                    }
                    self.count_value(limits)?;
                }
                Some(b'}' | b']') => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        return Ok(part.len() - rest.len());
                    }
                }
                Some(_) => {}
            }
        }
    }

    fn count_value(&mut self, limits: &LimitCounts) -> Result<(), Status> {
        self.values += 1;
        if self.values <= self.values_max {
            return Ok(());
        }
        limits.count(Limit::JsonValues);
        let text = format!(
            "quorate: the request has more than {} JSON values: split it, or raise --max-txn-ops",
            self.values_max
        );
        Err(Status::new(Code::InvalidArgument, text))
    }
}

fn too_deep(limits: &LimitCounts) -> Status {
    limits.count(Limit::JsonDepth);
    let text = format!(
        "quorate: the request has more than {JSON_DEPTH_MAX} levels of JSON objects and arrays: nest fewer transactions"
    );
    Status::new(Code::InvalidArgument, text)
}

fn no_object(first: u8) -> Rejected {
    let text = format!(
        "quorate: the request begins with '{}', expected a JSON object",
        first.escape_ascii()
    );
    Rejected::Invalid(Status::new(Code::InvalidArgument, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str, part_bytes: usize) -> Result<Vec<Bytes>, Status> {
        let intake = Intake::for_test();
        let mut splitter = Splitter::new(1000, 200);
        let mut objects = Vec::new();
        for part in text.as_bytes().chunks(part_bytes) {
            let mut part = Bytes::copy_from_slice(part);
            while let Some(object) = splitter.take(&mut part, &intake)? {
                objects.push(object.text);
            }
        }
        Ok(objects)
    }

    #[test]
    fn objects_are_found_wherever_the_parts_end() {
        let objects = [r#"{"a":"}\"{\\","b":[{},[]]}"#, "{}", "{ \"\\\\\\\"\":1\n}"];
        let text = format!(" {}{}\r\n{}\n{{\"", objects[0], objects[1], objects[2]);
        for part_bytes in 1..=text.len() {
            assert_eq!(split(&text, part_bytes).unwrap(), objects, "{part_bytes}");
        }
    }

    #[test]
    fn an_object_fails_at_a_limit_before_its_end() {
        for (text, expected) in [
            (format!("{{\"a\":{}", "[".repeat(120)), "120 levels"),
            (format!("{{\"a\":[{}", "1,".repeat(199)), "200 JSON values"),
            (format!("{{\"{}", "a".repeat(999)), "1000 bytes"),
            ("]".to_owned(), "expected a JSON object"),
        ] {
            let error = split(&text, 7).unwrap_err();
            assert!(error.message.contains(expected), "{error:?}");
            assert!(split(&text[..text.len() - 1], 7).is_ok(), "{expected}");
        }
    }

    #[test]
    fn the_limits_apply_to_each_object() {
        assert_eq!(split(&"{\"a\":[1,2]} ".repeat(500), 64).unwrap().len(), 500);
    }
}
