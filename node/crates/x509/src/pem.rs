//! PEM files (Go `encoding/pem`).
//!
//! Go skips text between blocks, and also every block that it cannot read. This module skips the same
//! blocks, and records the cause, so that an error can tell the user how to repair the file.

use base64::Engine as _;
use base64::engine::{GeneralPurpose, general_purpose};

use crate::{Error, PrivateKey};

const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";
const DASHES: &[u8] = b"-----";
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    general_purpose::PAD.with_decode_allow_trailing_bits(true),
);

/// The content of a PEM file.
pub struct Pem {
    pub blocks: Vec<Block>,
    /// Why the first unreadable block was skipped, or why the file has no block.
    pub problem: Option<String>,
}

/// A block of a PEM file.
pub struct Block {
    /// The text after `BEGIN`.
    pub label: String,
    pub der: Vec<u8>,
    /// It has the header of OpenSSL's traditional encryption.
    has_encryption_header: bool,
}

/// A block whose last line is not found yet.
struct Open<'a> {
    line: usize,
    label: &'a [u8],
    headers: Vec<&'a [u8]>,
    body: Vec<&'a [u8]>,
}

impl Pem {
    /// Reads all blocks of a file.
    pub fn parse(file: &[u8]) -> Pem {
        const NO_END: &str = "has no END line; the file may be cut off";
        let mut blocks = Vec::new();
        let mut problem = None;
        let mut skip = |line: usize, cause: &str| {
            problem.get_or_insert_with(|| format!("the PEM block in line {line} {cause}"));
        };
        let mut open: Option<Open<'_>> = None;
        for (number, line) in (1..).zip(file.split_inclusive(|byte| *byte == b'\n')) {
            let line = trimmed(line);
            if line.starts_with(END) {
                if let Some(block) = open.take() {
                    match block.close(line) {
                        Ok(block) => blocks.push(block),
                        Err(cause) => skip(block.line, cause),
                    }
                }
            } else if contains(line, BEGIN) {
                if let Some(block) = open.take() {
                    skip(block.line, NO_END);
                }
                match Open::begin(number, line) {
                    Ok(block) => open = Some(block),
                    Err(cause) => skip(number, cause),
                }
            } else if let Some(block) = &mut open {
                if block.body.is_empty() && line.contains(&b':') {
                    block.headers.push(line);
                } else {
                    block.body.push(line);
                }
            }
        }
        if let Some(block) = open {
            skip(block.line, NO_END);
        }
        if problem.is_none() && blocks.is_empty() {
            problem = Some(other_format(file).to_owned());
        }
        Pem { blocks, problem }
    }

    /// Describes the file for an error: its problem, or the labels of its blocks.
    pub fn description(&self) -> String {
        self.problem.clone().unwrap_or_else(|| {
            let mut labels: Vec<&str> =
                self.blocks.iter().map(|block| block.label.as_str()).collect();
            labels.dedup();
            format!("the file has only PEM blocks of the types {labels:?}")
        })
    }
}

impl Block {
    /// Whether the label is that of a private key of any kind.
    pub fn is_private_key(&self) -> bool {
        self.label == "PRIVATE KEY" || self.label.ends_with(" PRIVATE KEY")
    }

    /// Parses the content as a private key, whatever the label is.
    pub fn private_key(&self) -> Result<PrivateKey, Error> {
        PrivateKey::parse(&self.der).map_err(|error| {
            if self.has_encryption_header || self.label == "ENCRYPTED PRIVATE KEY" {
                Error::new(
                    "the key is encrypted with a password; decrypt it with `openssl pkey -in OLD -out NEW`",
                )
            } else if self.label == "OPENSSH PRIVATE KEY" {
                Error::new(
                    "the key is in the format of OpenSSH; convert it with `ssh-keygen -p -m PKCS8`",
                )
            } else {
                error
            }
        })
    }
}

impl<'a> Open<'a> {
    fn begin(number: usize, line: &'a [u8]) -> Result<Open<'a>, &'static str> {
        let label = line.strip_prefix(BEGIN);
        match label.and_then(|label| label.strip_suffix(DASHES)) {
            Some(label) if !contains(label, DASHES) => {
                Ok(Open { line: number, label, headers: Vec::new(), body: Vec::new() })
            }
            _ if line.starts_with(BYTE_ORDER_MARK) => {
                Err("starts with a byte order mark; save the file as UTF-8 without one")
            }
            _ if contains(line, b"-----\\n") || contains(line, b"-----\\r") => {
                Err("has the characters \\n in place of line breaks")
            }
            _ if contains(line, b"-----\r") => {
                Err("has carriage returns in place of line breaks; end each line with a line feed")
            }
            _ if contains(line, END) => Err("has no line breaks"),
            _ if line.starts_with(BEGIN) => Err("has a BEGIN line that does not end with -----"),
            _ => Err("is indented or quoted; its BEGIN line must start in the first column"),
        }
    }

    fn close(&self, line: &[u8]) -> Result<Block, &'static str> {
        if contains(line, BEGIN) {
            return Err("has no line break between its END line and the next BEGIN line");
        }
        if line != [END, self.label, DASHES].concat() {
            return Err("has an END line that does not match its BEGIN line");
        }
        if self.body.is_empty() && !self.headers.is_empty() {
            return Err("has only headers");
        }
        let mut text = self.body.concat();
        text.retain(|byte| !b" \t\r".contains(byte));
        let mut headers = self.headers.iter();
        Ok(Block {
            label: String::from_utf8_lossy(self.label).into_owned(),
            der: BASE64.decode(text).map_err(|_| "is not valid base64")?,
            has_encryption_header: headers.any(|header| contains(header, b"ENCRYPTED")),
        })
    }
}

/// A line without its line break, and without the spaces before it.
fn trimmed(line: &[u8]) -> &[u8] {
    let mut line = match line {
        [line @ .., b'\r', b'\n'] | [line @ .., b'\n'] => line,
        line => line,
    };
    while let [rest @ .., b' ' | b'\t'] = line {
        line = rest;
    }
    line
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|window| window == part)
}

/// Describes a file that has no BEGIN line.
fn other_format(file: &[u8]) -> &'static str {
    match file.trim_ascii() {
        [] | BYTE_ORDER_MARK => "the file is empty",
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
            "the file is UTF-16 with a byte order mark; save it as UTF-8 without one"
        }
        [b'-', 0, b'-', 0, ..] | [0, b'-', 0, b'-', ..] => "the file is UTF-16; save it as UTF-8",
        [0xfe, 0xed, 0xfe, 0xed, ..] => "the file is a Java key store; export its content as PEM",
        [0x30, 0x82, _, _, 2, 1, 3, ..] | [0x30, 0x80, 2, 1, 3, ..] => {
            "the file is PKCS #12; convert it to PEM with `openssl pkcs12 -noenc`"
        }
        [0x30, 0x81..=0x83, ..] | [0x30, _, 2, 1, ..] => {
            "the file is DER; convert it to PEM with `openssl x509 -inform DER` or `openssl pkey -inform DER`"
        }
        text if text.starts_with(b"LS0tLS1CRUdJT") => {
            "the file is PEM that is encoded with base64 once more, as in a Secret; decode it with `base64 -d`"
        }
        _ => "the file has no line that starts with -----BEGIN",
    }
}
