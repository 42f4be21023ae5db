//! Formats tables and text as Markdown.

/// A table, followed by an empty line.
pub(super) fn table<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> String {
    let mut text = format!("| {} |\n|{}\n", head.join(" | "), "---|".repeat(N));
    for row in rows {
        let cells = row.each_ref().map(|cell| cell.replace('|', "\\|"));
        text += &format!("| {} |\n", cells.join(" | "));
    }
    text + "\n"
}

/// A code span, or nothing for an empty text.
pub(super) fn code(text: &str) -> String {
    if text.is_empty() {
        return String::new();
    }
    format!("`{text}`")
}

/// Puts a help text or a doc comment on one line. Links of rustdoc become code spans, and outside
/// of code spans, characters that Markdown would interpret are escaped.
pub(super) fn prose(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let line = line.replace("[`", "`").replace("`]", "`");
    let escape = |(index, part): (usize, &str)| match index % 2 {
        0 => part.replace('<', "&lt;").replace('*', "\\*"),
        _ => part.to_owned(),
    };
    let parts: Vec<String> = line.split('`').enumerate().map(escape).collect();
    parts.join("`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_break_a_table_or_become_markup() {
        let cell = prose("a|b <0 *\n  [`c`] `<*>`");
        let expected = "| x |\n|---|\n| a\\|b &lt;0 \\* `c` `<*>` |\n\n";
        assert_eq!(table(["x"], &[[cell]]), expected);
    }
}
