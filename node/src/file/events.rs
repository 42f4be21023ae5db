//! The events of libyaml's parser, of which etcd's YAML library is a port.
//!
//! `serde_yaml` uses the same parser, but applies the types of YAML 1.2, hides whether a scalar was
//! quoted, and confuses anchors after one is defined twice. `granit-parser`, which is safe Rust, has
//! the syntax of YAML 1.2.

use std::ffi::CStr;
use std::mem::MaybeUninit;

use anyhow::{Error, anyhow};
use libyaml_rs as unsafe_yaml;

/// Levels of lists and mappings; settings have four. A deeper file is rejected, because the parser's
/// time grows with the square of the depth.
const DEPTH_MAX: usize = 100;

#[derive(Debug)]
pub(super) struct Event {
    pub kind: Kind,
    pub anchor: Option<String>,
    /// From 1.
    pub line: u64,
}

#[derive(Debug)]
pub(super) enum Kind {
    Alias(String),
    Scalar {
        text: String,
        tag: Option<String>,
        /// Without quotes or a block indicator.
        is_plain: bool,
    },
    List,
    Mapping,
    /// Of a list or a mapping.
    End,
    DocumentEnd,
}

/// Parses UTF-8, or UTF-16 with a byte order mark. An error is the last item.
#[expect(unsafe_code, reason = "libyaml has the interface of a C library")]
pub(super) fn parse(bytes: &[u8]) -> Vec<Result<Event, Error>> {
    let mut events = Vec::new();
    let mut depth = 0_usize;
    let mut parser = MaybeUninit::<unsafe_yaml::yaml_parser_t>::uninit();
    let parser = parser.as_mut_ptr();
    // SAFETY: the parser is initialized first and deleted last. It does not move in between, and
    // `bytes` outlives it. An event is read only after a successful call, and then deleted.
    unsafe {
        if unsafe_yaml::yaml_parser_initialize(parser).fail {
            return vec![Err(anyhow!("no memory for the parser"))];
        }
        unsafe_yaml::yaml_parser_set_input_string(parser, bytes.as_ptr(), bytes.len() as u64);
        while depth <= DEPTH_MAX {
            let mut raw = MaybeUninit::<unsafe_yaml::yaml_event_t>::uninit();
            if unsafe_yaml::yaml_parser_parse(parser, raw.as_mut_ptr()).fail {
                events.push(Err(problem(&*parser)));
                break;
            }
            let is_last = raw.assume_init_ref().type_ == unsafe_yaml::YAML_STREAM_END_EVENT;
            let event = convert(raw.assume_init_ref());
            unsafe_yaml::yaml_event_delete(raw.as_mut_ptr());
            match event.as_ref().map(|event| &event.kind) {
                Some(Kind::List | Kind::Mapping) => depth += 1,
                Some(Kind::End) => depth = depth.saturating_sub(1),
                _ if is_last => break,
                _ => {}
            }
            events.extend(event.map(Ok));
        }
        unsafe_yaml::yaml_parser_delete(parser);
    }
    if depth > DEPTH_MAX {
        events.push(Err(anyhow!("it has more than {DEPTH_MAX} levels")));
    }
    events
}

/// Copies an event; `None` for those without content.
///
/// # Safety
/// The parser has returned the event, and it is not deleted.
#[expect(unsafe_code, reason = "an event is a union with pointers")]
unsafe fn convert(event: &unsafe_yaml::yaml_event_t) -> Option<Event> {
    let data = &event.data;
    // SAFETY: the type selects the field of the union, whose strings belong to the event.
    let (kind, anchor) = unsafe {
        match event.type_ {
            unsafe_yaml::YAML_ALIAS_EVENT => (Kind::Alias(string(data.alias.anchor)?), None),
            unsafe_yaml::YAML_SCALAR_EVENT => {
                let scalar = &data.scalar;
                let text = std::slice::from_raw_parts(scalar.value, scalar.length as usize);
                let kind = Kind::Scalar {
                    text: String::from_utf8_lossy(text).into_owned(),
                    tag: string(scalar.tag),
                    is_plain: scalar.style == unsafe_yaml::YAML_PLAIN_SCALAR_STYLE,
                };
                (kind, string(scalar.anchor))
            }
            unsafe_yaml::YAML_SEQUENCE_START_EVENT => {
                (Kind::List, string(data.sequence_start.anchor))
            }
            unsafe_yaml::YAML_MAPPING_START_EVENT => {
                (Kind::Mapping, string(data.mapping_start.anchor))
            }
            unsafe_yaml::YAML_SEQUENCE_END_EVENT | unsafe_yaml::YAML_MAPPING_END_EVENT => {
                (Kind::End, None)
            }
            unsafe_yaml::YAML_DOCUMENT_END_EVENT => (Kind::DocumentEnd, None),
            _ => return None,
        }
    };
    let line = event.start_mark.line + 1;
    Some(Event { kind, anchor, line })
}

#[expect(unsafe_code, reason = "the message is a C string")]
fn problem(parser: &unsafe_yaml::yaml_parser_t) -> Error {
    // SAFETY: the parser's message is null or a static C string.
    let problem = unsafe { string(parser.problem.cast()) }.unwrap_or_default();
    if parser.error == unsafe_yaml::YAML_READER_ERROR {
        let offset = parser.problem_offset;
        return anyhow!("byte {offset}: {problem}; save the file as UTF-8");
    }
    let mark = parser.problem_mark;
    anyhow!("line {}, column {}: {problem}", mark.line + 1, mark.column + 1)
}

/// # Safety
/// The pointer is null or points to a C string.
#[expect(unsafe_code, reason = "libyaml returns C strings")]
unsafe fn string(text: *const u8) -> Option<String> {
    // SAFETY: the caller guarantees it.
    let text = (!text.is_null()).then(|| unsafe { CStr::from_ptr(text.cast()) })?;
    Some(text.to_string_lossy().into_owned())
}
