//! Keys, messages and sizes as text for people: safe in a terminal and in a page.
#![forbid(unsafe_code)]

use std::fmt::Write as _;

/// Writes `\xNN` for each byte of invalid UTF-8, of a control character, and of a backslash.
pub fn escape(bytes: &[u8]) -> String {
    escape_except(bytes, &[])
}

/// [`escape`] that leaves some characters as they are.
pub fn escape_except(bytes: &[u8], kept: &[char]) -> String {
    fn hex(text: &mut String, bytes: &[u8]) {
        for byte in bytes {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for char in chunk.valid().chars() {
            if (char == '\\' || is_invisible(char)) && !kept.contains(&char) {
                hex(&mut text, char.encode_utf8(&mut [0; 4]).as_bytes());
            } else {
                text.push(char);
            }
        }
        hex(&mut text, chunk.invalid());
    }
    text
}

/// For text from a server, which should be escaped already and is not changed if it is.
pub fn printable(text: &str) -> String {
    escape_except(text.as_bytes(), &['\\'])
}

/// [`printable`], cut after so many characters; `…` marks the cut.
pub fn printable_within(text: &str, characters_max: usize) -> String {
    let mut shown = printable(text);
    if let Some((end, _)) = shown.char_indices().nth(characters_max) {
        shown.replace_range(end.., "…");
    }
    shown
}

/// The inverse of [`escape`].
pub fn unescape(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let Some(&first) = rest.first() {
        let digits = rest.strip_prefix(b"\\x").and_then(|rest| rest.get(..2));
        let byte =
            digits.and_then(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok());
        bytes.push(byte.unwrap_or(first));
        rest = &rest[if byte.is_some() { 4 } else { 1 }..];
    }
    bytes
}

/// Words as a line for a POSIX shell, in printable characters: a control character would act when it is
/// pasted. Of a flag, only the value is quoted.
pub fn command_line(words: &[String]) -> String {
    let quote = |word: &String| {
        let word = printable(word);
        let flag = word.split_once('=').map(|(flag, _)| flag).filter(|flag| {
            flag.starts_with("--")
                && flag.bytes().all(|byte| byte == b'-' || byte.is_ascii_lowercase())
        });
        let (flag, value) = word.split_at(flag.map_or(0, |flag| flag.len() + 1));
        // Only a zero byte cannot be quoted, and that is not printable.
        format!("{flag}{}", shlex::try_quote(value).unwrap_or_default())
    };
    words.iter().map(quote).collect::<Vec<_>>().join(" ")
}

/// A size as etcd logs it: `20 kB`, `2.1 GB`.
pub fn size(bytes: u64) -> String {
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let power = bytes.ilog10() / 3;
    let unit = ["B", "kB", "MB", "GB", "TB", "PB", "EB"][power as usize];
    let value = (bytes as f64 / 1000_u64.pow(power) as f64 * 10.0).round() / 10.0;
    let decimals = usize::from(value < 10.0);
    format!("{value:.decimals$} {unit}")
}

/// Control characters, and those that have no width or change the direction of text.
fn is_invisible(char: char) -> bool {
    char.is_control()
        || matches!(char, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_escaped_key_is_printable_and_can_be_converted_back() {
        let key = b"\xc3\xa9<b>\x1b[2J\xff\\x41\xe2\x80\xae";
        let text = escape(key);
        assert_eq!(text, r"é<b>\x1b[2J\xff\x5cx41\xe2\x80\xae");
        assert_eq!(printable(&text), text);
        assert_eq!(unescape(&text), key);
        assert_eq!(unescape(r"\xé\x"), r"\xé\x".as_bytes());
    }

    #[test]
    fn a_long_text_is_cut_after_it_was_escaped() {
        assert_eq!(printable_within("abc", 3), "abc");
        assert_eq!(printable_within("\u{e9}\nabc", 6), r"é\x0aa…");
    }

    #[test]
    fn sizes_are_those_of_etcds_log() {
        let texts = [9, 999, 20_480, 2 << 30, u64::MAX].map(size);
        assert_eq!(texts, ["9 B", "999 B", "20 kB", "2.1 GB", "18 EB"]);
    }
}
