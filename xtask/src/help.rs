//! Formats the tables that the commands print for `--help`.

/// The width of a line, unless a single word is longer.
const COLUMNS: usize = 110;

/// Whether the arguments of a command ask for its help.
pub(crate) fn is_wanted(arguments: &[String]) -> bool {
    arguments.iter().any(|argument| argument == "--help" || argument == "-h")
}

/// A column of names, and one of texts that are wrapped.
pub(crate) fn table(rows: impl Iterator<Item = (impl AsRef<str>, impl AsRef<str>)>) -> String {
    let rows: Vec<_> = rows.collect();
    let width = rows.iter().map(|(name, _)| name.as_ref().len()).max().unwrap_or(0);
    let mut table = String::new();
    for (name, text) in &rows {
        let mut line = format!("  {:width$} ", name.as_ref());
        for word in text.as_ref().split_whitespace() {
            if line.len() + 1 + word.len() > COLUMNS {
                table += &format!("{line}\n");
                line = format!("  {:width$} ", "");
            }
            line += &format!(" {word}");
        }
        table += &format!("{line}\n");
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_continues_in_its_column() {
        let long = "x".repeat(100);
        let table = table([("a", "short".to_owned()), ("bcd", format!("{long} next"))].into_iter());
        assert_eq!(table, format!("  a    short\n  bcd  {long}\n       next\n"));
    }
}
