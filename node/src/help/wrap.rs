//! Wraps help texts at a fixed width, so that they are the same on a terminal and in a pipe.

/// The columns of a standard terminal.
pub(super) const WIDTH: usize = 80;

/// Wraps a help text of clap, whose paragraphs have the line breaks of their doc comments.
pub(crate) fn page(text: &str) -> String {
    let is_prose = |line: &str| line.starts_with(|first| first != ' ') && !line.ends_with(':');
    let lines: Vec<&str> = text.lines().map(str::trim_end).collect();
    let mut wrapped = String::new();
    for paragraph in lines.chunk_by(|a, b| is_prose(a) && is_prose(b)) {
        let joined = paragraph.join(" ");
        if joined.chars().count() <= WIDTH {
            wrapped += &format!("{joined}\n");
        } else {
            let (head, rest) = joined.split_at(last_column(&joined));
            wrapped += &line(head, rest);
        }
    }
    wrapped
}

/// Writes the words of `text` after `head`, and aligns further lines with the first word. A word is
/// never split.
pub(super) fn line(head: &str, text: &str) -> String {
    let indent = head.chars().count();
    let mut wrapped = head.to_owned();
    let mut column = indent;
    for word in text.split_whitespace() {
        let length = word.chars().count();
        if column > indent && column + 1 + length > WIDTH {
            wrapped += &format!("\n{:indent$}", "");
            column = indent;
        } else if column > indent {
            wrapped.push(' ');
            column += 1;
        }
        wrapped += word;
        column += length;
    }
    wrapped + "\n"
}

/// Where the last column of a line begins; columns are at least two spaces apart.
fn last_column(line: &str) -> usize {
    line.rfind("  ").map_or(0, |gap| gap + 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_line_continues_in_its_column() {
        let full = "x".repeat(WIDTH - "  --a  b ".len());
        let text = format!("Options:\n  --a  b {full} c\n  --d  e\n");
        assert_eq!(page(&text), format!("Options:\n  --a  b {full}\n       c\n  --d  e\n"));
    }

    #[test]
    fn a_paragraph_is_filled_again() {
        let long = "x".repeat(WIDTH + 1);
        assert_eq!(page(&format!("{long} a\nb\n\nc\n")), format!("{long}\na b\n\nc\n"));
    }
}
