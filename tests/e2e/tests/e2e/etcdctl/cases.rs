//! Parser of the table `cases.txt`.

/// The expected result of a call to etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expected {
    /// Exit code 0.
    Ok,
    /// Another exit code.
    Error,
    /// The command does not end by itself: it prints this number of lines, then the test kills it.
    Lines(usize),
}

impl Expected {
    /// Whether an exit code is as expected.
    pub(super) fn fits(self, code: Option<i32>) -> bool {
        match self {
            Self::Ok => code == Some(0),
            Self::Error => code.is_some_and(|code| code != 0),
            Self::Lines(_) => code.is_none(),
        }
    }
}

#[derive(Debug)]
pub(super) struct Case {
    pub line: usize,
    pub text: String,
    /// The indexes of the members in `ETCDCTL_ENDPOINTS`; `None` for all.
    pub endpoints: Option<Vec<usize>>,
    pub expected: Expected,
    /// Quorate intentionally differs; see docs/reference/known-differences*.md.
    pub differs: bool,
    /// The order of the output lines depends on IDs or is random.
    pub sorted: bool,
    /// The leader checks versions every few seconds, and a downgrade may be noticed before or after
    /// this call.
    pub racy: bool,
    /// The variable that stores the ID in the output.
    pub name: Option<String>,
    pub arguments: Vec<String>,
    pub input: Option<String>,
}

/// Parses the table. Panics on an invalid line.
pub(super) fn parse(table: &str) -> Vec<Case> {
    let mut endpoints = None;
    let mut cases = Vec::new();
    for (index, text) in table.lines().enumerate() {
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        if let Some(chosen) = text.strip_prefix('@') {
            endpoints = (chosen != "all").then(|| {
                chosen.split(',').map(|index| index.parse().expect("a member's index")).collect()
            });
            continue;
        }
        let mut words = words(text).into_iter();
        let mut expected = None;
        let mut differs = false;
        let mut name = None;
        let mut sorted = false;
        let mut racy = false;
        for word in words.by_ref() {
            match word.as_str() {
                "differs" => differs = true,
                "sorted" => sorted = true,
                "racy" => racy = true,
                ":" => break,
                "ok" => expected = Some(Expected::Ok),
                "error" => expected = Some(Expected::Error),
                word => {
                    if let Some(lines) = word.strip_prefix("lines=") {
                        let lines = lines.parse().expect("a number of lines");
                        expected = Some(Expected::Lines(lines));
                    } else if let Some(given) = word.strip_prefix("name=") {
                        name = Some(given.to_owned());
                    } else {
                        panic!("line {}: {word:?} before the colon", index + 1);
                    }
                }
            }
        }
        let mut arguments: Vec<String> = words.collect();
        let input = match arguments.iter().position(|argument| argument == "<") {
            Some(at) => {
                let input = arguments.split_off(at).pop();
                Some(input.expect("the input follows <"))
            }
            None => None,
        };
        cases.push(Case {
            line: index + 1,
            text: text.to_owned(),
            endpoints: endpoints.clone(),
            expected: expected.unwrap_or_else(|| panic!("line {}: no expectation", index + 1)),
            differs,
            sorted,
            racy,
            name,
            arguments,
            input,
        });
    }
    cases
}

/// Splits a line at spaces. Double quotes keep spaces and allow \n, \t, \", \\ and \xHH.
fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quoted = false;
    let mut chars = text.chars();
    while let Some(char) = chars.next() {
        match char {
            '"' => {
                quoted = !quoted;
                word.get_or_insert_default();
            }
            '\\' if quoted => {
                let escaped = match chars.next() {
                    Some('n') => '\n',
                    Some('t') => '\t',
                    Some('x') => {
                        let hex: String = chars.by_ref().take(2).collect();
                        char::from(u8::from_str_radix(&hex, 16).expect("two hex digits"))
                    }
                    Some(other) => other,
                    None => panic!("{text}: ends in a backslash"),
                };
                word.get_or_insert_default().push(escaped);
            }
            ' ' if !quoted => words.extend(word.take()),
            other => word.get_or_insert_default().push(other),
        }
    }
    words.extend(word);
    words
}
