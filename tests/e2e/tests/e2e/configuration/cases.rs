//! The configurations to compare: generated from the flags, and written in `testdata/`.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use serde_json::{Value, json};
use testkit::{Kind, quorate};

#[derive(Debug, Clone, Default)]
pub(super) struct Case {
    pub name: String,
    pub flags: Vec<String>,
    pub variables: Vec<(String, String)>,
    pub file: Option<Vec<u8>>,
    /// The member has started with these flags before.
    pub first_start: Option<Vec<String>>,
    /// It belongs to the sample.
    pub is_selected: bool,
}

/// Settings as the names and values of flags.
type Settings = BTreeMap<&'static str, &'static str>;

const PLAIN: [(&str, &str); 8] = [
    ("name", "m"),
    ("data-dir", "data"),
    ("heartbeat-interval", "10"),
    ("election-timeout", "100"),
    ("listen-client-urls", "http://127.0.0.1:2379"),
    ("advertise-client-urls", "http://127.0.0.1:2379"),
    ("listen-peer-urls", "http://127.0.0.1:2380"),
    ("initial-advertise-peer-urls", "http://127.0.0.1:2380"),
];

/// The plain port stays, so that the member can be observed whomever the others admit.
const TLS_URLS: [(&str, &str); 3] = [
    ("listen-client-urls", "http://127.0.0.1:2379,https://127.0.0.1:2443"),
    ("listen-peer-urls", "https://127.0.0.1:2380"),
    ("initial-advertise-peer-urls", "https://127.0.0.1:2380"),
];

const TLS_FILES: [(&str, &str); 8] = [
    ("cert-file", "../app.pem"),
    ("key-file", "../app.key"),
    ("trusted-ca-file", "../ca.pem"),
    ("client-cert-auth", "true"),
    ("peer-cert-file", "../app.pem"),
    ("peer-key-file", "../app.key"),
    ("peer-trusted-ca-file", "../ca.pem"),
    ("peer-client-cert-auth", "true"),
];

/// Generated cases that have found a fault, and so always run.
const SELECTED: [&str; 6] = [
    "flag max-concurrent-streams=0",
    "flag grpc-keepalive-timeout=0",
    "variable watch-progress-notify-interval=0",
    "flag advertise-client-urls=",
    "file max-txn-ops=18446744073709551615",
    "file log-level=",
];

#[derive(Clone, Copy, PartialEq)]
enum Type {
    Switch,
    Number,
    Duration,
    Text,
}

/// Each flag with zero, empty, negative and huge values, as flag, variable and key of a file.
pub(super) fn values() -> Vec<Case> {
    let long = "x".repeat(5000);
    let mut cases = Vec::new();
    for (flag, kind) in flags() {
        let values: &[&str] = match kind {
            Type::Switch => &["0", "", "-1", "1"],
            Type::Number => &[
                "0",
                "",
                "-1",
                "9223372036854775807",
                "18446744073709551615",
                "18446744073709551616",
            ],
            Type::Duration => &["0", "", "-1s", "2562047h", "2562048h"],
            Type::Text => &["0", "", "-1", &long],
        };
        let mut others = Settings::from(PLAIN);
        if is_tls(&flag) || flag.starts_with("tls-") {
            others.extend(TLS_URLS.into_iter().chain(TLS_FILES));
        }
        if flag == "grpc-keepalive-timeout" {
            others.insert("grpc-keepalive-interval", "1s");
        }
        others.remove(flag.as_str());
        for value in values {
            let named = |way: &str| {
                let name = format!("{way} {flag}={}", value.replace(&long, "LONG"));
                Case { is_selected: SELECTED.contains(&name.as_str()), name, ..Case::default() }
            };
            let variable = format!("ETCD_{}", flag.replace('-', "_").to_uppercase());
            let mut file = as_json(&others);
            insert(&mut file, &flag, in_file(&flag, kind, value));
            let file = file.to_string().replace("\"<", "").replace(">\"", "");
            cases.extend([
                Case {
                    flags: [as_flags(&others), vec![format!("--{flag}={value}")]].concat(),
                    ..named("flag")
                },
                Case {
                    flags: as_flags(&others),
                    variables: vec![(variable, (*value).to_owned())],
                    ..named("variable")
                },
                Case { file: Some(file.into_bytes()), ..named("file") },
            ]);
        }
    }
    assert!(cases.len() > 1000, "only {} cases", cases.len());
    cases
}

/// The cases of `testdata/configuration/cases.txt`, and one file as different editors save it.
pub(super) fn written() -> Vec<Case> {
    let plain = Settings::from(PLAIN);
    let mut tls = plain.clone();
    tls.extend(TLS_URLS);
    let mut cases = Vec::new();
    for text in super::testdata("cases.txt").split("\n=== ").skip(1) {
        let (name, body) = text.split_once('\n').unwrap_or((text, ""));
        let mut case = Case {
            name: name.trim_start_matches("* ").to_owned(),
            is_selected: name.starts_with("* "),
            first_start: name.contains("restart").then(|| as_flags(&plain)),
            ..Case::default()
        };
        match body.strip_prefix("$ ") {
            Some(words) => {
                for word in words.split_whitespace() {
                    match word.split_once('=') {
                        Some((name, value)) if name.starts_with("ETCD_") => {
                            case.variables.push((name.to_owned(), value.to_owned()));
                        }
                        _ if word == "@plain" => case.flags.extend(as_flags(&plain)),
                        _ if word == "@tls" => case.flags.extend(as_flags(&tls)),
                        _ => case.flags.push(word.to_owned()),
                    }
                }
            }
            None => {
                let body = body.replace("@plain\n", &as_yaml(&plain));
                case.file = Some(body.replace("@tls\n", &as_yaml(&tls)).into_bytes());
            }
        }
        cases.push(case);
    }
    tls.extend(TLS_FILES);
    cases.extend(saved(&tls).into_iter().map(|(name, file)| Case {
        name: format!("saved {name}"),
        is_selected: name == "with a byte order mark",
        file: Some(file),
        ..Case::default()
    }));
    cases
}

fn saved(settings: &Settings) -> Vec<(&'static str, Vec<u8>)> {
    let yaml = format!("{}# für m\n", as_yaml(settings));
    let json = format!("{:#}", as_json(settings));
    let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    };
    let marked = format!("\u{feff}{}", yaml.replace('\n', "\r\n"));
    let texts = [
        ("with a byte order mark", marked.clone()),
        ("with two byte order marks", format!("\u{feff}{marked}")),
        ("with CR", yaml.replace('\n', "\r")),
        ("with spaces at the end", yaml.replace('\n', " \t\n\n")),
        ("without the last line end", yaml.trim_end().to_owned()),
        ("indented", format!("  {}", yaml.replace('\n', "\n  "))),
        ("with tabs", yaml.replace("  ", "\t")),
        ("with tabs after colons", yaml.replace(": ", ":\t")),
        ("with no-break spaces", yaml.replace("  ", "\u{a0}\u{a0}")),
        ("with Ctrl-Z", format!("{yaml}\u{1a}")),
        ("with zeros at the end", format!("{yaml}\0\0")),
        ("as JSON with tabs", json.replace("  ", "\t")),
        ("as JSON with a mark", format!("\u{feff}{json}")),
        ("as JSON with escapes", json.replace('/', "\\/")),
        ("as JSON with a last comma", json.replace("\n}", ",\n}")),
        ("as JSON with text after it", format!("{json}\n{json}")),
        ("as half of JSON", json[..json.len() / 2].to_owned()),
    ];
    let mut files = texts.map(|(name, text)| (name, text.into_bytes())).to_vec();
    files.extend([
        ("as UTF-16LE", utf16(&marked, u16::to_le_bytes)),
        ("as UTF-16BE", utf16(&marked, u16::to_be_bytes)),
        ("as UTF-16 without a mark", utf16(&yaml, u16::to_le_bytes)),
        ("as Latin-1", yaml.chars().map(|char| char as u8).collect()),
    ]);
    files
}

/// The flags in the help of either program, with the types of their defaults. The table of flags only
/// excludes Quorate's own, so an error in it cannot hide a flag of etcd.
fn flags() -> BTreeMap<String, Type> {
    let mut flags = BTreeMap::new();
    let own = member_flags::names(member_flags::Flag::is_own);
    for (program, excluded) in
        [(Kind::Etcd.program().expect("found before"), Vec::new()), (quorate(), own)]
    {
        let help = Command::new(program).arg0("etcd").arg("--help").output();
        let help = help.expect("the program starts").stdout;
        let help = String::from_utf8_lossy(&help);
        // The last section has the flags of former versions, which etcd does not have.
        for line in help.lines().take_while(|line| !line.starts_with("Flags of etcd")) {
            let Some(line) = line.strip_prefix("  --") else {
                continue;
            };
            let (name, default) = line.split_once(' ').unwrap_or((line, ""));
            let default = default.trim().trim_matches('\'');
            let ends = |ends: &[&str]| ends.iter().any(|end| name.ends_with(end));
            let kind = match default {
                _ if name == "version" || excluded.contains(&name) => continue,
                "true" | "false" => Type::Switch,
                _ if name == "memory-mlock" => Type::Switch,
                _ if name == "heartbeat-interval" || name == "election-timeout" => Type::Number,
                _ if ends(&["-interval", "-timeout", "-time", "-duration"]) => Type::Duration,
                _ if default.parse::<u64>().is_ok() => Type::Number,
                _ => Type::Text,
            };
            flags.insert(name.to_owned(), kind);
        }
    }
    flags
}

fn is_tls(flag: &str) -> bool {
    let parts = ["cert-", "key-file", "ca-file", "auto-tls", "-san-", "crl", "cipher"];
    parts.iter().any(|part| flag.contains(part))
}

/// The sections and the key of a flag in etcd's file.
fn place(flag: &str) -> Vec<&str> {
    if let Some(name) = flag.strip_prefix("discovery-") {
        return match name {
            "srv" | "srv-name" | "fallback" => vec![flag],
            "token" => vec!["discovery-config", name],
            "user" => vec!["discovery-config", "client", "auth", "username"],
            "password" => vec!["discovery-config", "client", "auth", name],
            _ if name == "endpoints" || name.contains("time") => {
                vec!["discovery-config", "client", name]
            }
            _ => vec!["discovery-config", "client", "secure", name],
        };
    }
    let is_peer = flag.starts_with("peer-");
    let name = flag.trim_start_matches("peer-");
    let name = name.find("allowed-").map_or(name, |at| &name[at..]);
    match flag.strip_prefix("socket-") {
        Some(name) => vec!["socket-options", name],
        None if !is_tls(flag) || flag == "cipher-suites" || flag.contains("validity") => vec![flag],
        None if flag == "client-crl-file" => vec!["ClientTLSInfo", "CRLFile"],
        None if flag == "peer-crl-file" => vec!["PeerTLSInfo", "CRLFile"],
        None if is_peer => vec!["peer-transport-security", name],
        None => vec!["client-transport-security", name],
    }
}

/// A value with the type of etcd's field. `<…>` marks a number, which may exceed those of `Value`.
fn in_file(flag: &str, kind: Type, value: &str) -> Value {
    let lists = ["allowed-", "cipher-suites", "log-outputs", "endpoints"];
    match (kind, value) {
        (Type::Text, _) if lists.iter().any(|part| flag.contains(part)) => json!([value]),
        _ if kind == Type::Text || flag == "auto-compaction-retention" => json!(value),
        (_, "") => json!(""),
        (Type::Switch, "0" | "1") => json!(value == "1"),
        (Type::Duration, "1s") => json!(1_000_000_000),
        (Type::Duration, "-1s") => json!(-1_000_000_000),
        (Type::Duration, "2562047h") => json!(i64::MAX),
        (Type::Duration, "2562048h") => json!(i64::MAX as u64 + 1),
        _ => json!(format!("<{value}>")),
    }
}

fn insert(file: &mut Value, flag: &str, value: Value) {
    let keys = place(flag).into_iter();
    *keys.fold(file, |section, key| &mut section[key]) = value;
}

fn as_json(settings: &Settings) -> Value {
    let mut file = json!({});
    for (flag, value) in settings {
        let value = match *value {
            "1s" => in_file(flag, Type::Duration, value),
            _ => serde_json::from_str(value).unwrap_or_else(|_| json!(value)),
        };
        insert(&mut file, flag, value);
    }
    file
}

fn as_yaml(settings: &Settings) -> String {
    let line = |(key, value): (&String, &Value)| {
        format!("{key}: {}\n", value.to_string().trim_matches('"'))
    };
    let mut text = String::new();
    for (key, value) in as_json(settings).as_object().into_iter().flatten() {
        match value.as_object() {
            Some(section) => {
                text += &format!("{key}:\n");
                text.extend(section.iter().map(|entry| format!("  {}", line(entry))));
            }
            None => text += &line((key, value)),
        }
    }
    text
}

fn as_flags(settings: &Settings) -> Vec<String> {
    let flags = settings.iter();
    flags.map(|(flag, value)| format!("--{flag}={value}")).collect()
}
