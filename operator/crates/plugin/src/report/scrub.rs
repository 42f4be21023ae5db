//! Removes keys and credentials from free text: logs, messages, and the output of `explain`.
//!
//! No program of Quorate prints a stored value, but some messages have keys, or repeat the text of a
//! user or of another program. A key may contain any quote, and its message may be escaped again or
//! be cut off, so the text is removed from the start of such a part to its own end.

/// Stands for what was removed.
pub(super) const REMOVED: &str = "[removed]";

/// A shorter value is too likely to be a common word, and is removed only from its own field.
const VALUE_BYTES_MIN: usize = 8;

/// The words before a quoted key: in a request, in a finding of damage, and in a panic.
const BEFORE_QUOTE: [&str; 5] = ["key:", "range_end:", "key ", " b", "(b"];

/// The words before other text that must go.
const BEFORE_TEXT: [&str; 7] = [
    "the largest prefixes are ",
    // The operator's log as plain text; see `PRIVATE_FIELDS`.
    " change=",
    " patch=",
    // A store may repeat a request in its error.
    "Bearer ",
    "Credential=",
    "AWSAccessKeyId",
    "-----BEGIN",
];

/// The operator appends the last line of a container that has failed to these words and the code.
const EXIT_CODE: &str = "exit code ";

/// The fields of a log with requests, permissions or annotations. Only their first words stay.
const PRIVATE_FIELDS: [&str; 5] = ["request", "request content", "response", "change", "patch"];

pub(super) struct Scrubber {
    /// The longest first, because one may contain another.
    values: Vec<String>,
}

impl Scrubber {
    /// A scrubber that also removes these values, wherever a text repeats them.
    pub(super) fn new(values: Vec<String>) -> Self {
        let lines = values.iter().flat_map(|value| value.lines().map(str::trim));
        let mut values: Vec<String> = lines
            .filter(|line| line.len() >= VALUE_BYTES_MIN && !line.contains(REMOVED))
            .flat_map(|line| [line.to_owned(), line.escape_debug().to_string()])
            .collect();
        values.sort_by(|left, right| (right.len(), right).cmp(&(left.len(), left)));
        values.dedup();
        Self { values }
    }

    pub(super) fn lines<'a>(&self, lines: impl Iterator<Item = &'a str>) -> String {
        lines.map(|line| self.line(line) + "\n").collect()
    }

    /// One line, which may end in a JSON object as in both formats of a member's log. The result has
    /// no control characters but tabs.
    pub(super) fn line(&self, line: &str) -> String {
        let start =
            if line.starts_with('{') { Some(0) } else { line.find("\t{").map(|tab| tab + 1) };
        let (words, object) = line.split_at(start.unwrap_or(line.len()));
        let scrubbed = if serde_json::from_str::<serde::de::IgnoredAny>(object).is_ok() {
            self.text(words) + &self.json(object)
        } else {
            self.text(line)
        };
        readable::escape_except(scrubbed.as_bytes(), &['\\', '\t'])
    }

    pub(super) fn text(&self, text: &str) -> String {
        let mut text = text.to_owned();
        // First, because a value may be a part of the words that mark a key.
        if let Some(start) = private_part(&text) {
            text.replace_range(start.., REMOVED);
        }
        text = without_credentials(&text);
        for value in &self.values {
            if text.contains(value) {
                text = text.replace(value, REMOVED);
            }
        }
        text
    }

    /// Scrubs each string of valid JSON, and keeps the order of the fields.
    fn json(&self, mut rest: &str) -> String {
        let mut scrubbed = String::new();
        let mut field = String::new();
        while let Some(quote) = rest.find('"') {
            scrubbed += &rest[..quote];
            let mut strings =
                serde_json::Deserializer::from_str(&rest[quote..]).into_iter::<String>();
            let Some(Ok(mut string)) = strings.next() else {
                return scrubbed + REMOVED;
            };
            rest = &rest[quote + strings.byte_offset()..];
            if rest.trim_start().starts_with(':') {
                field.clone_from(&string);
            } else {
                let is_private = PRIVATE_FIELDS.contains(&field.as_str());
                if let Some(start) = string.find(['"', '(', '[', '{']).filter(|_| is_private) {
                    string.replace_range(start.., REMOVED);
                }
                string = self.text(&string);
            }
            scrubbed += &serde_json::Value::from(string).to_string();
        }
        scrubbed + rest
    }
}

/// Where the first part begins that must go.
fn private_part(text: &str) -> Option<usize> {
    let ends = |words: &'static str| text.match_indices(words).map(move |(at, _)| at + words.len());
    let is_quote = |at: &usize| text[*at..].trim_start_matches('\\').starts_with('"');
    let keys = BEFORE_QUOTE.into_iter().flat_map(ends).filter(is_quote);
    let last_lines = ends(EXIT_CODE).filter_map(|at| {
        let line = text[at..].trim_start_matches(|digit: char| digit.is_ascii_digit());
        Some(text.len() - line.strip_prefix(": ")?.len())
    });
    keys.chain(BEFORE_TEXT.into_iter().flat_map(ends)).chain(last_lines).min()
}

/// Removes the user, the password and the query of each URL.
fn without_credentials(mut rest: &str) -> String {
    let mut scrubbed = String::new();
    while let Some((before, after)) = rest.split_once("://") {
        scrubbed += before;
        scrubbed += "://";
        // A careless password has any character, so the address follows the last `@` of the word.
        let (mut url, others) =
            after.split_at(after.find(char::is_whitespace).unwrap_or(after.len()));
        if let Some((user, address)) = url.rsplit_once('@') {
            scrubbed += REMOVED;
            // The `@` may be in a query.
            url = if user.contains('?') { "" } else { address };
            scrubbed += "@";
        }
        match url.split_once('?') {
            Some((address, _)) => scrubbed += &format!("{address}?{REMOVED}"),
            None => scrubbed += url,
        }
        rest = others;
    }
    scrubbed + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_credentials_and_repeated_values_are_removed() {
        let scrubber = Scrubber::new(vec!["hunter2\"hunter2".to_owned(), "info".to_owned()]);
        for (line, expected) in [
            (
                r#"{"level":"info","request":"put:<key:\"/a\\\"b\" value_size:3>","took":"1s"}"#,
                r#"{"level":"info","request":"put:<key:[removed]","took":"1s"}"#,
            ),
            (
                "now\twarn\trequest stats\t{\"request content\":\"name:\\\"/a\\\"\",\"size\":1}",
                "now\twarn\trequest stats\t{\"request content\":\"name:[removed]\",\"size\":1}",
            ),
            (r#"{"request":"put:<key:\"/cut o"#, r#"{"request":"put:<key:[removed]"#),
            (r#"Damaged: key "/a" at revision 3, key "/b"#, "Damaged: key [removed]"),
            (
                "all members reject writes; the largest prefixes are /a (90 %)",
                "all members reject writes; the largest prefixes are [removed]",
            ),
            ("q-0 crashes: exit code 1: bad token abc", "q-0 crashes: exit code 1: [removed]"),
            (
                "INFO changing users and roles change=Grant([47])",
                "INFO changing users and roles change=[removed]",
            ),
            (
                "GET https://me:p@/s@host/a?sig=b failed",
                "GET https://[removed]@host/a?[removed] failed",
            ),
            ("https://host/a?user=me@b&sig=c", "https://[removed]@"),
            ("a=http://a:2380,b=http://b:2380", "a=http://a:2380,b=http://b:2380"),
            (r#"Invalid value: "hunter2\"hunter2""#, r#"Invalid value: "[removed]""#),
            (r#"{"id":"hunter2\"hunter2"}"#, r#"{"id":"[removed]"}"#),
        ] {
            assert_eq!(scrubber.line(line), expected);
        }
        assert!(!scrubber.line("\x1b[2J").contains('\x1b'));
    }
}
