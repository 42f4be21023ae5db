//! The difference between two texts, as rows for the page: by lines, and in a changed line by words.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use similar::{Algorithm, DiffTag, capture_diff_slices_deadline, group_diff_ops};

/// After this time the remaining changes are marked more coarsely; the difference is still correct.
const TIME_MAX: Duration = Duration::from_millis(500);

/// The unchanged lines around a change, and the unchanged characters at each end of a long part.
const CONTEXT_LINES: usize = 3;
const CONTEXT_CHARACTERS: usize = 60;

/// A longer word, such as one of base64, is compared in pieces.
const WORD_BYTES_MAX: usize = 32;

/// The rows after this many bytes are left out. A part counts as at least [`PART_BYTES`].
const BYTES_MAX: usize = 1 << 20;
const PART_BYTES: usize = 100;

#[derive(Default)]
struct Rows {
    /// Each has a sign (`-`, `+`, a space, or `@` for a heading), and parts that are pairs of a kind
    /// (`same`, `changed` or `omitted`) and a text.
    rows: Vec<Value>,
    bytes: usize,
    is_cut: bool,
}

/// The rows, and whether some were left out.
pub(crate) fn between(old: &str, new: &str) -> Value {
    let deadline = Some(Instant::now() + TIME_MAX);
    let [old, new] = [old, new].map(|text| text.split('\n').collect::<Vec<_>>());
    let operations = capture_diff_slices_deadline(Algorithm::Myers, &old, &new, deadline);
    let mut rows = Rows::default();
    for group in group_diff_ops(operations, CONTEXT_LINES) {
        let first = group.first().map_or(0, |operation| operation.new_range().start);
        if first > 0 {
            rows.add('@', [("omitted", format!("line {}", first + 1))]);
        }
        for operation in group {
            let (tag, old_lines, new_lines) = operation.as_tag_tuple();
            let [old_lines, new_lines] = [&old[old_lines], &new[new_lines]];
            if tag == DiffTag::Equal {
                old_lines.iter().for_each(|line| rows.add(' ', unchanged(line)));
            } else if old_lines.len() == new_lines.len() {
                for (old, new) in old_lines.iter().zip(new_lines) {
                    rows.add_changed(old, new, deadline);
                }
            } else {
                old_lines.iter().for_each(|line| rows.add('-', [("same", (*line).to_owned())]));
                new_lines.iter().for_each(|line| rows.add('+', [("same", (*line).to_owned())]));
            }
        }
    }
    json!({ "rows": rows.rows, "cut": rows.is_cut })
}

impl Rows {
    fn add_changed(&mut self, old: &str, new: &str, deadline: Option<Instant>) {
        if self.is_cut {
            return;
        }
        let [old, new] = [old, new].map(words);
        let operations = capture_diff_slices_deadline(Algorithm::Myers, &old, &new, deadline);
        for (sign, words) in [('-', &old), ('+', &new)] {
            let parts = operations.iter().flat_map(|operation| {
                let range = if sign == '-' { operation.old_range() } else { operation.new_range() };
                match (operation.tag(), words[range].concat()) {
                    (DiffTag::Equal, text) => unchanged(&text),
                    (_, text) => vec![("changed", text)],
                }
            });
            self.add(sign, parts.filter(|(_, text)| !text.is_empty()));
        }
    }

    fn add(&mut self, sign: char, parts: impl IntoIterator<Item = (&'static str, String)>) {
        let mut kept = Vec::new();
        for (kind, mut text) in parts {
            let room = BYTES_MAX.saturating_sub(self.bytes);
            self.is_cut |= room == 0;
            if self.is_cut {
                break;
            }
            self.is_cut = text.len() > room;
            text.truncate(text.floor_char_boundary(room));
            self.bytes += text.len().max(PART_BYTES);
            kept.push((kind, text));
        }
        if !self.is_cut || !kept.is_empty() {
            self.rows.push(json!({ "sign": sign, "parts": kept }));
        }
    }
}

/// The parts of an unchanged text, of which a long one loses its middle.
fn unchanged(text: &str) -> Vec<(&'static str, String)> {
    let omitted = text.chars().count().saturating_sub(2 * CONTEXT_CHARACTERS);
    if omitted < CONTEXT_CHARACTERS {
        return vec![("same", text.to_owned())];
    }
    vec![
        ("same", text.chars().take(CONTEXT_CHARACTERS).collect()),
        ("omitted", format!("{omitted} equal characters")),
        ("same", text.chars().skip(CONTEXT_CHARACTERS + omitted).collect()),
    ]
}

/// Runs of letters and digits, and each other character.
fn words(mut line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    while let Some(first) = line.chars().next() {
        let start = &line[..line.floor_char_boundary(WORD_BYTES_MAX)];
        let end = start.find(|char: char| !char.is_alphanumeric()).unwrap_or(start.len());
        let (word, rest) = line.split_at(end.max(first.len_utf8()));
        words.push(word);
        line = rest;
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(old: &str, new: &str) -> Vec<String> {
        let part = |part: &Value| match (part[0].as_str().unwrap(), part[1].as_str().unwrap()) {
            ("changed", text) => format!("[{text}]"),
            ("omitted", text) => format!("({text})"),
            (_, text) => text.to_owned(),
        };
        let line = |row: &Value| {
            let parts: String = row["parts"].as_array().unwrap().iter().map(part).collect();
            format!("{}{parts}", row["sign"].as_str().unwrap())
        };
        between(old, new)["rows"].as_array().unwrap().iter().map(line).collect()
    }

    #[test]
    fn two_fields_that_swap_their_values_are_both_changed() {
        let text = |a, b| format!("type: A\nstatus: {a}\n---\ntype: B\nstatus: {b}");
        let expected = [
            " type: A",
            "-status: [True]",
            "+status: [False]",
            " ---",
            " type: B",
            "-status: [False]",
            "+status: [True]",
        ];
        assert_eq!(lines(&text("True", "False"), &text("False", "True")), expected);
    }

    #[test]
    fn a_change_at_the_end_of_a_long_line_is_shown_without_the_rest() {
        let same = "é".repeat(100_000);
        let found = lines(&format!("{same} old"), &format!("{same} new"));
        let context = format!("{}(99881 equal characters){} ", "é".repeat(60), "é".repeat(59));
        assert_eq!(found, [format!("-{context}[old]"), format!("+{context}[new]")]);
    }

    #[test]
    fn a_line_break_at_the_end_is_a_change_and_equal_texts_have_none() {
        assert_eq!(lines("a", "a\n"), [" a", "+"]);
        assert_eq!(lines("a\nb", "a\nb"), [""; 0]);
    }

    #[test]
    fn a_huge_difference_is_cut_and_says_so() {
        for new in ["x\n".repeat(50_000), "x".repeat(2 * BYTES_MAX)] {
            let difference = between("", &new);
            assert_eq!(difference["cut"], true);
            assert!(difference.to_string().len() < BYTES_MAX + 1000);
        }
    }
}
