//! Generates the JSON of a request from its descriptor.
//!
//! The values are few and small, so that calls meet the keys, leases and users of earlier calls. What
//! varies is how they are written.

use ::fuzz::{Rng as _, SeededRng, below, mutate, pick};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE, URL_SAFE_NO_PAD};
use prost_reflect::{EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor};

use super::pair::ADVERTISED_URL;

/// Stands for bytes that are not UTF-8, until the body is complete.
const NOT_UTF8: char = '\u{e000}';

/// The fields without which most calls fail.
const NEEDED: &str = "key name ID TTL user role password perm leader rev peerURLs success";

/// JSON values of all types, which are right for no field or only for some.
#[rustfmt::skip]
const VALUES: &[&str] = &[
    "null", "true", "false", "0", "-0", "0.5", "1e999", "-1E-999", r#""""#, r#""true""#, r#""null""#,
    "[]", "[null]", "[[]]", "[{}]", r#"["YQ=="]"#, "{}", r#"{"a":1,"a":2}"#, r#"{"":{"key":[1,"x"]}}"#,
    "123456789012345678901234567890", r#""}]\"\\""#,
];

/// Text that is not a JSON value, or not one that protojson reads.
#[rustfmt::skip]
const BROKEN: &[&str] = &[
    "", "nul", "True", "NaN", "-", "00", "1.", ".5", "+1", "1e", "0x1", "'a'", "[1,]", "{,}", "{1:2}",
    r#""\ud800""#, r#""\udc00\ud800""#, r#""\ud800\u0041""#, r#""\x41""#, r#""\u12""#, "\"\n\"", "\"\t\"",
    "\"\u{e000}\"", "{\"\u{e000}\":1}", r#"{"\ud800":1}"#, "/**/1", "\u{a0}1", "\u{c}1",
];

#[rustfmt::skip]
const EXTREME_NUMBERS: &[i128] = &[
    -1, i32::MAX as i128, 1 << 31, i32::MIN as i128, -(1 << 31) - 1, 1 << 32, (1 << 53) + 1,
    i64::MAX as i128, 1 << 63, i64::MIN as i128, -(1 << 63) - 1, u64::MAX as i128, 1 << 64,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// As clients write it.
    Usual,
    /// In all spellings that protojson accepts.
    Odd,
    /// As `Odd`, with some mistakes.
    Hostile,
}

/// What the values of requests refer to.
#[derive(Default)]
pub(super) struct State {
    pub revision: i128,
    /// The key and the revision of the latest winner of an election.
    pub leader: (Vec<u8>, i128),
}

pub(super) struct Generator<'a> {
    pub rng: &'a mut SeededRng,
    pub state: &'a State,
    pub style: Style,
    /// Whether a mistake may yield another valid value.
    pub may_change_values: bool,
    /// Whether a watch may start in the past.
    pub may_watch_history: bool,
}

impl Generator<'_> {
    /// One request.
    pub(super) fn body(&mut self, message: &MessageDescriptor) -> Vec<u8> {
        let json = self.message(message, 0);
        let json = if self.is_mistake() {
            match self.rng.below(8) {
                0 => self.one_of(&["", " ", "\n", "\0", "\u{feff}"]),
                1 => format!("\u{feff}{json}"),
                2 => format!("[{json}]"),
                3 => self.one_of(VALUES),
                4 => json.chars().take(below(self.rng, json.len())).collect(),
                _ => json + &self.one_of(&["x", "}", ",", "{}", "{", "\0", " null", "\u{e000}"]),
            }
        } else {
            format!("{}{json}{}", self.space(), self.space())
        };
        let invalid = *pick(self.rng, &[&b"\xff"[..], b"\xc0\x80", b"\xed\xa0\x80", b"\xe2\x82"]);
        let parts: Vec<&[u8]> = json.split(NOT_UTF8).map(str::as_bytes).collect();
        let body = parts.join(invalid);
        if self.may_change_values && self.is_mistake() {
            let mut mutated = body.clone();
            mutate(self.rng, &mut mutated);
            // Only etcd would execute that request, and the states would differ.
            if !has_exponent_without_digits(&mutated) {
                return mutated;
            }
        }
        body
    }

    fn message(&mut self, message: &MessageDescriptor, depth: usize) -> String {
        let alternatives: Vec<_> =
            message.oneofs().flat_map(|oneof| oneof.fields().collect::<Vec<_>>()).collect();
        // Most requests of a watch stream create a watch.
        let chosen = if message.name() == "WatchRequest" && self.rng.one_in(2) {
            alternatives.first()
        } else {
            alternatives.get(below(self.rng, alternatives.len()))
        };
        // With both and without an order, etcd returns wrong keys.
        let omitted = match message.name() {
            "RangeRequest" => *pick(self.rng, &["limit", "sort_target"]),
            _ => "",
        };
        let mut members = Vec::new();
        for field in message.fields() {
            let is_needed = NEEDED.split(' ').any(|name| name == field.name())
                || field.name() == "lease" && message.package_name() != "etcdserverpb";
            let is_set = match field.name() {
                name if name == omitted => false,
                _ if alternatives.contains(&field) => chosen == Some(&field) || self.is_mistake(),
                "ignore_value" | "ignore_lease" | "hashedPassword" => self.rng.one_in(10),
                _ if is_needed => !self.rng.one_in(16),
                _ => self.rng.one_in(3),
            };
            if is_set && depth < 8 {
                let value = self.field(&field, depth);
                members.push((self.name(&field), value));
            } else if self.is_odd() {
                members.push((self.name(&field), "null".to_owned()));
            }
            if is_set && depth < 8 && self.is_mistake() {
                let value =
                    if self.rng.one_in(2) { self.field(&field, depth) } else { "null".to_owned() };
                members.push((self.name(&field), value));
            }
        }
        while self.is_odd() {
            let name =
                self.one_of(&["unknown", "", "Key", "id", "ttl", "@type", "[a.b]", "1", "é"]);
            let nesting = *pick(self.rng, &[0, 0, 1, 20]);
            let value = self.any_value();
            let value = format!("{}{value}{}", "[".repeat(nesting), "]".repeat(nesting));
            members.push((self.quoted(&name), value));
        }
        let mut written = Vec::new();
        for (name, value) in members {
            let [a, b, c, d] = [(); 4].map(|()| self.space());
            let at = below(self.rng, written.len() + 1);
            written.insert(at, format!("{a}{name}{b}:{c}{value}{d}"));
        }
        format!("{{{}}}", written.join(","))
    }

    fn name(&mut self, field: &FieldDescriptor) -> String {
        let name = *pick(self.rng, &[field.name(), field.json_name()]);
        if self.is_mistake() && self.rng.one_in(2) {
            format!("\"{}\"", pick(self.rng, &[name.to_uppercase(), name.to_lowercase()]))
        } else {
            self.quoted(name)
        }
    }

    fn field(&mut self, field: &FieldDescriptor, depth: usize) -> String {
        if !field.is_list() || self.is_mistake() {
            return self.value(field, depth);
        }
        let length = *pick(self.rng, &[0, 1, 1, 1, 2, 3]);
        let values: Vec<String> = (0..length).map(|_| self.value(field, depth)).collect();
        format!("[{}]", values.join(","))
    }

    fn value(&mut self, field: &FieldDescriptor, depth: usize) -> String {
        if self.is_mistake() {
            return self.any_value();
        }
        match field.kind() {
            Kind::Message(message) => self.message(&message, depth + 1),
            Kind::Bool => self.one_of(&["true", "true", "false"]),
            Kind::Enum(values) => self.enumeration(&values),
            Kind::String => self.text(field),
            Kind::Bytes => self.bytes(field, depth),
            Kind::Int64 | Kind::Uint64 => self.integer(field, depth),
            other => panic!("{} is a {other:?}, which needs a generator", field.full_name()),
        }
    }

    fn any_value(&mut self) -> String {
        if self.style == Style::Hostile && self.rng.one_in(3) {
            self.one_of(BROKEN)
        } else {
            self.one_of(VALUES)
        }
    }

    fn enumeration(&mut self, values: &EnumDescriptor) -> String {
        let values: Vec<_> = values.values().collect();
        let value = pick(self.rng, &values);
        if self.is_odd() {
            let unknown = [value.name().to_lowercase(), value.number().to_string(), String::new()];
            return format!("\"{}\"", pick(self.rng, &unknown));
        }
        if self.may_change_values && self.is_odd() {
            let number = *pick(self.rng, &[&[5, 99], &EXTREME_NUMBERS[..6]].concat());
            return self.number(number);
        }
        if self.rng.one_in(2) {
            self.quoted(value.name())
        } else {
            self.number(value.number().into())
        }
    }

    fn integer(&mut self, field: &FieldDescriptor, depth: usize) -> String {
        let revision = self.state.revision;
        let number = match field.name() {
            _ if self.is_odd() && self.rng.one_in(2) => *pick(self.rng, EXTREME_NUMBERS),
            "TTL" => *pick(self.rng, &[3600, 86_400, 86_400, 0]),
            "rev" => self.state.leader.1,
            "start_revision" if !self.may_watch_history => *pick(self.rng, &[0, revision + 9]),
            // Whether a compacted revision has a hash depends on how far its compaction is.
            _ if field.parent_message().name() == "HashKVRequest" => {
                *pick(self.rng, &[0, revision + 9])
            }
            name if name.ends_with("revision") => revision + 1 - i128::from(self.rng.below(6)),
            _ => *pick(self.rng, &[0, 1, 1, 1, 1, 2, 2, 3]),
        };
        // Only etcd rejects a transaction with a range at a negative revision.
        let is_in_txn = field.name() == "revision" && depth > 0;
        let number = self.number(if is_in_txn { number.abs() } else { number });
        if self.is_mistake() {
            let forms = [
                " #",
                "# ",
                "+#",
                "0#",
                "#x",
                "#,",
                "# 1",
                "#_0",
                "0x#",
                "#\\n",
                "#e",
                "\\\"#\\\"",
            ];
            return format!("\"{}\"", pick(self.rng, &forms).replace('#', &number));
        }
        if self.rng.one_in(2) { self.quoted(&number) } else { number }
    }

    fn number(&mut self, number: i128) -> String {
        if self.is_mistake() {
            let endings = [".5", ".", ".00000000000000000001", "e-30", "e400"];
            return format!("{number}{}", pick(self.rng, &endings));
        }
        match (self.is_odd(), self.rng.below(4)) {
            (false, _) => number.to_string(),
            _ if number == 0 => self.one_of(&["-0", "0.0", "-0.0", "0e9", "0E-9", "0e99999999999"]),
            (true, 0) => format!("{number:e}"),
            (true, 1) => format!("{number}00e-2"),
            (true, _) => {
                format!("{number}{}", pick(self.rng, &[".0", ".000", "e0", "E+00", ".0e-0"]))
            }
        }
    }

    fn text(&mut self, field: &FieldDescriptor) -> String {
        let text = self.one_of(match field.name() {
            // No request changes the membership or the cluster version.
            "peerURLs" => &[ADVERTISED_URL, ADVERTISED_URL, "", "no URL"],
            "version" => &["3.7", "3.5.0", "3.8", "", "x"],
            "password" | "hashedPassword" => &["p", "p", "p", "cA==", ""],
            _ => &["u", "u", "u", "v", "", "é\u{1f600}\u{2028}<&>\"\\/\n\0\u{7f}\u{fffd}"],
        });
        self.quoted(&text)
    }

    fn bytes(&mut self, field: &FieldDescriptor, depth: usize) -> String {
        let bytes: &[u8] = match (field.parent_message().name(), field.name()) {
            ("LeaderKey" | "UnlockRequest", "key") => &self.state.leader.0,
            // Only etcd lets a transaction delete a range without an end and put keys into it.
            ("DeleteRangeRequest", "range_end") if depth > 0 => b"b",
            (_, "name") => pick::<&[u8]>(self.rng, &[b"l", b"l", b"l", b"\xfb\xff", b""]),
            (_, "range_end") => pick::<&[u8]>(self.rng, &[b"", b"\0", b"b", b"z", b"\xff\xff"]),
            _ => pick::<&[u8]>(
                self.rng,
                &[b"a", b"a", b"ab", b"b", b"\xfb\xff\xfe", b"\xfb\xf0", b"\0"],
            ),
        };
        let mut text = match self.style {
            Style::Usual => STANDARD.encode(bytes),
            _ => pick(self.rng, &[STANDARD, STANDARD_NO_PAD, URL_SAFE, URL_SAFE_NO_PAD])
                .encode(bytes),
        };
        // Go skips line ends, but counts them when it decides whether it expects padding.
        if self.is_odd() {
            let at = below(self.rng, text.len() + 1);
            text.insert_str(at, &self.one_of(&["\n", "\r\n", "\r\n\r\n"]));
        }
        // The last character has bits that belong to no byte.
        if self.is_odd() {
            text = text.replace("YQ", "YR");
        }
        if self.is_mistake() {
            let at = below(self.rng, text.len() + 1);
            text.insert_str(
                at,
                &self.one_of(&["=", "==", "====", " ", "-", "+", "A", "*", "é", "YQ=="]),
            );
        }
        self.quoted(&text)
    }

    /// A JSON string.
    fn quoted(&mut self, text: &str) -> String {
        if !(self.is_odd() && self.rng.one_in(2)) {
            let json = serde_json::to_string(text).unwrap();
            // Lua's and PHP's encoders escape slashes.
            return json.replace('/', &self.one_of(&["/", "\\/"]));
        }
        let escaped = text.encode_utf16().map(|unit| {
            if self.rng.one_in(2) { format!("\\u{unit:04x}") } else { format!("\\u{unit:04X}") }
        });
        format!("\"{}\"", escaped.collect::<String>())
    }

    fn space(&mut self) -> String {
        if self.is_odd() { self.one_of(&[" ", "\n", "\t", "\r\n  "]) } else { String::new() }
    }

    fn one_of(&mut self, all: &[&str]) -> String {
        (*pick(self.rng, all)).to_owned()
    }

    fn is_odd(&mut self) -> bool {
        self.style != Style::Usual && self.rng.one_in(5)
    }

    /// Rare enough that many requests have just one mistake, which no other one hides.
    fn is_mistake(&mut self) -> bool {
        self.style == Style::Hostile && self.rng.one_in(14)
    }
}

/// Whether a string begins with a number, an exponent without digits, and a separator. etcd reads
/// `"100e/2"` as 100, which `protojson` rejects since v1.36.12, as Quorate does.
fn has_exponent_without_digits(body: &[u8]) -> bool {
    let string_at = |at: usize| {
        serde_json::Deserializer::from_slice(&body[at..]).into_iter::<String>().next()?.ok()
    };
    (0..body.len()).filter(|&at| body[at] == b'"').filter_map(string_at).any(|text| {
        let Some((mantissa, exponent)) = text.split_once(['e', 'E']) else {
            return false;
        };
        let digits = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
        mantissa.parse::<f64>().is_ok()
            && digits.starts_with(|char: char| !char.is_ascii_alphanumeric())
    })
}

#[test]
fn an_exponent_without_digits_is_found_in_every_spelling() {
    for (number, is_found) in [
        (r#""100e/2""#, true),
        (r#""-1.0E 2""#, true),
        (r#""0e+,""#, true),
        (r#""1\u0065\u002f2""#, true),
        (r#""100e-2""#, false),
        (r#""1e2,""#, false),
        (r#""1e""#, false),
        (r#""e/""#, false),
    ] {
        let body = format!(r#"{{"x":"\"","ID":{number}}}"#);
        assert_eq!(has_exponent_without_digits(body.as_bytes()), is_found, "{body}");
    }
}
