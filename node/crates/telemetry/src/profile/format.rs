//! Encodes a CPU profile as gzipped protobuf, with the needed fields of pprof's `profile.proto`.
//!
//! A location is a whole function: `pprof` merges stacks that differ only in their lines.

use std::collections::HashMap;
use std::io::{self, Write as _};
use std::time::{Duration, SystemTime};

use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message;

/// The ID of the only mapping, the program.
const PROGRAM: u64 = 1;

/// A profile to which samples are added.
pub(super) struct Builder<'a> {
    profile: Profile,
    strings: HashMap<String, i64>,
    /// The ID of each function and of its location, by its mangled name.
    functions: HashMap<&'a [u8], u64>,
}

impl<'a> Builder<'a> {
    /// An empty profile with `frequency` samples per second of CPU time.
    pub(super) fn new(frequency: i32, start: SystemTime, duration: Duration) -> Self {
        let since_epoch = start.duration_since(SystemTime::UNIX_EPOCH);
        let mut builder = Self {
            profile: Profile {
                time_nanos: since_epoch.unwrap_or_default().as_nanos() as i64,
                duration_nanos: duration.as_nanos() as i64,
                period: 1_000_000_000 / i64::from(frequency),
                ..Profile::default()
            },
            strings: HashMap::new(),
            functions: HashMap::new(),
        };
        // The format requires it at index 0.
        builder.string("");
        let [count, time] = [("samples", "count"), ("cpu", "nanoseconds")].map(|(kind, unit)| {
            let kind = builder.string(kind);
            let unit = builder.string(unit);
            ValueType { kind, unit }
        });
        builder.profile.sample_type = vec![count, time];
        builder.profile.period_type = Some(time);
        builder.profile.mapping =
            vec![Mapping { id: PROGRAM, filename: builder.string("quorate"), has_functions: true }];
        builder
    }

    /// Adds `count` samples of a stack, which consists of mangled names, the innermost first.
    pub(super) fn add(
        &mut self,
        thread: &str,
        stack: impl IntoIterator<Item = &'a [u8]>,
        count: i64,
    ) {
        let sample = Sample {
            location_id: stack.into_iter().map(|name| self.location(name)).collect(),
            value: vec![count, count * self.profile.period],
            label: vec![Label { key: self.string("thread"), text: self.string(thread) }],
        };
        self.profile.sample.push(sample);
    }

    pub(super) fn finish(self) -> io::Result<Vec<u8>> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&self.profile.encode_to_vec())?;
        encoder.finish()
    }

    fn location(&mut self, mangled: &'a [u8]) -> u64 {
        if let Some(id) = self.functions.get(mangled) {
            return *id;
        }
        let id = self.functions.len() as u64 + 1;
        self.functions.insert(mangled, id);
        let symbol = pprof::Symbol {
            name: Some(mangled.to_vec()),
            addr: None,
            lineno: None,
            filename: None,
        };
        let name = self.string(&symbol.name());
        self.profile.function.push(Function { id, name });
        self.profile.location.push(Location {
            id,
            mapping_id: PROGRAM,
            line: vec![Line { function_id: id }],
        });
        id
    }

    /// The index of a text in the string table.
    fn string(&mut self, text: &str) -> i64 {
        let table = &mut self.profile.string_table;
        *self.strings.entry(text.to_owned()).or_insert_with(|| {
            table.push(text.to_owned());
            table.len() as i64 - 1
        })
    }
}

#[derive(Message)]
struct Profile {
    #[prost(message, repeated, tag = "1")]
    sample_type: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    sample: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    mapping: Vec<Mapping>,
    #[prost(message, repeated, tag = "4")]
    location: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    function: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    string_table: Vec<String>,
    #[prost(int64, tag = "9")]
    time_nanos: i64,
    #[prost(int64, tag = "10")]
    duration_nanos: i64,
    #[prost(message, optional, tag = "11")]
    period_type: Option<ValueType>,
    #[prost(int64, tag = "12")]
    period: i64,
}

#[derive(Clone, Copy, Message)]
struct ValueType {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(int64, tag = "2")]
    unit: i64,
}

#[derive(Message)]
struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    location_id: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    value: Vec<i64>,
    #[prost(message, repeated, tag = "3")]
    label: Vec<Label>,
}

#[derive(Message)]
struct Label {
    #[prost(int64, tag = "1")]
    key: i64,
    #[prost(int64, tag = "2")]
    text: i64,
}

#[derive(Message)]
struct Mapping {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(int64, tag = "5")]
    filename: i64,
    /// Without it, `go tool pprof` searches for the program to resolve names.
    #[prost(bool, tag = "7")]
    has_functions: bool,
}

#[derive(Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    mapping_id: u64,
    #[prost(message, repeated, tag = "4")]
    line: Vec<Line>,
}

#[derive(Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function_id: u64,
}

#[derive(Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(int64, tag = "2")]
    name: i64,
}
