//! A tokenizer of Rust, for the checks that read source code.

/// Splits code into words, literals of text, `::` and single characters. Omits comments.
/// Each token is a slice of the code.
pub(super) fn tokens(mut code: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    while let Some(first) = code.chars().next() {
        let length = match text_length(code) {
            Some(length) => length,
            None if code.starts_with("::") => 2,
            None if is_word(code) => code.find(|c| !is_in_word(c)).unwrap_or(code.len()),
            None => first.len_utf8(),
        };
        let is_comment = code.starts_with("//") || code.starts_with("/*");
        if !is_comment && !first.is_whitespace() {
            tokens.push(&code[..length]);
        }
        code = &code[length..];
    }
    tokens
}

/// The length of the comment, string or character at the start of the code.
fn text_length(code: &str) -> Option<usize> {
    let until = |from: usize, end: &str| {
        Some(code[from..].find(end).map_or(code.len(), |at| from + at + end.len()))
    };
    if let Some(raw) = ["r", "br", "cr"].iter().find_map(|start| code.strip_prefix(start)) {
        let text = raw.trim_start_matches('#').strip_prefix('"')?;
        let hashes = "#".repeat(raw.len() - text.len() - 1);
        return until(code.len() - text.len(), &format!("\"{hashes}"));
    }
    match code.as_bytes() {
        [b'/', b'/', ..] => until(2, "\n"),
        [b'/', b'*', ..] => until(2, "*/"),
        [b'\'', b'\\', escaped, ..] if escaped.is_ascii() => until(3, "'"),
        // Without the second quote it is a lifetime.
        [b'\'', ..] if code.chars().nth(2) == Some('\'') => until(1, "'"),
        [b'"', text @ ..] => {
            let mut escaped = false;
            let end = text.iter().position(|byte| {
                let is_end = !escaped && *byte == b'"';
                escaped = !escaped && *byte == b'\\';
                is_end
            });
            Some(end.map_or(code.len(), |at| at + 2))
        }
        _ => None,
    }
}

/// Whether the token starts like a name, a keyword or a number.
pub(super) fn is_word(token: &str) -> bool {
    token.starts_with(is_in_word)
}

fn is_in_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}
