//! Terms: what a failpoint does, in the grammar of gofail.
//!
//! ```text
//! terms  = term *( "->" term )          the first term that its modifiers allow
//! term   = *( modifier ) action [ "(" value ")" ]
//! modifier = float "%"                  with this probability, for example 50.0%
//!          | integer "*"                this many times
//! action = "off" | "return" | "sleep" | "panic" | "print"
//! value  = "\"text\"" | integer | "true" | "false" | ""
//! ```
//!
//! gofail's action `break`, which starts gdb, does not exist here. Some terms with which gofail
//! accepts the request and panics later, such as `3*` and `return(1`, are rejected.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The actions of a failpoint, one term after the other.
#[derive(Debug)]
pub(crate) struct Terms {
    text: String,
    /// Locked while an action runs.
    chain: Mutex<Vec<Term>>,
    count: AtomicU64,
}

#[derive(Debug, PartialEq)]
struct Term {
    modifiers: Vec<Modifier>,
    action: Action,
}

#[derive(Debug, PartialEq)]
enum Modifier {
    /// The number of times that are left.
    Times(u64),
    Percent(f64),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    Off,
    Return(Value),
    Sleep(Value),
    Panic,
    Print,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    Nothing,
    Text(String),
    Number(i64),
    Boolean(bool),
}

impl std::fmt::Display for Value {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Value::Nothing => f.write_str("{}"),
            Value::Text(text) => f.write_str(text),
            Value::Number(number) => write!(f, "{number}"),
            Value::Boolean(value) => write!(f, "{value}"),
        }
    }
}

impl Value {
    /// The duration of a `sleep`: milliseconds, or a text in Go's format.
    pub(crate) fn duration(&self) -> Option<Duration> {
        match self {
            Value::Number(milliseconds) => {
                Some(Duration::from_millis((*milliseconds).max(0).unsigned_abs()))
            }
            Value::Text(text) => duration::parse(text),
            Value::Nothing | Value::Boolean(_) => None,
        }
    }
}

impl Terms {
    pub(crate) fn parse(text: &str) -> Option<Terms> {
        let mut rest = text;
        let mut chain = Vec::new();
        while !rest.is_empty() {
            let term;
            (term, rest) = parse_term(rest)?;
            chain.push(term);
            if !rest.is_empty() {
                rest = rest.strip_prefix("->")?;
            }
        }
        (!chain.is_empty()).then(|| Terms {
            text: text.to_owned(),
            chain: Mutex::new(chain),
            count: AtomicU64::new(0),
        })
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// How many actions have started, `off` included.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Runs the action of the first term that is allowed now. Other threads wait until it ends.
    pub(crate) fn next<T>(&self, run: impl FnOnce(&Action) -> Option<T>) -> Option<T> {
        let mut chain = self.chain.lock().unwrap_or_else(PoisonError::into_inner);
        let term = chain.iter_mut().find_map(|term| term.is_allowed().then_some(&*term))?;
        self.count.fetch_add(1, Ordering::Relaxed);
        run(&term.action)
    }
}

impl Term {
    /// Counts down the modifiers, up to the first one that does not allow the action.
    fn is_allowed(&mut self) -> bool {
        self.modifiers.iter_mut().all(|modifier| match modifier {
            Modifier::Times(0) => false,
            Modifier::Times(left) => {
                *left -= 1;
                true
            }
            Modifier::Percent(percent) => random_percent() < *percent,
        })
    }
}

/// A random number from 0 to below 100. Each `RandomState` has new keys.
fn random_percent() -> f64 {
    const STEPS: u64 = 1 << 32;
    let random = RandomState::new().build_hasher().finish() % STEPS;
    random as f64 / STEPS as f64 * 100.0
}

fn parse_term(text: &str) -> Option<(Term, &str)> {
    let mut rest = text;
    let mut modifiers = Vec::new();
    while rest.starts_with(|first: char| first.is_ascii_digit()) {
        let end = rest.find(|next: char| !next.is_ascii_digit() && next != '.')?;
        let number = &rest[..end];
        // As in gofail, a percentage needs a decimal point.
        let modifier = match (number.contains('.'), &rest[end..=end]) {
            (true, "%") => Modifier::Percent(number.parse().ok()?),
            (false, "*") => Modifier::Times(number.parse().ok()?),
            _ => return None,
        };
        modifiers.push(modifier);
        rest = &rest[end + 1..];
    }
    let actions = ["off", "return", "sleep", "panic", "print"];
    let name = actions.into_iter().find(|name| rest.starts_with(name))?;
    let value;
    (value, rest) = parse_value(&rest[name.len()..])?;
    let action = match name {
        "off" => Action::Off,
        "return" => Action::Return(value),
        "sleep" => Action::Sleep(value),
        "panic" => Action::Panic,
        _ => Action::Print,
    };
    Some((Term { modifiers, action }, rest))
}

/// Parses `(value)`, or nothing.
fn parse_value(text: &str) -> Option<(Value, &str)> {
    let Some(inner) = text.strip_prefix('(') else {
        return Some((Value::Nothing, text));
    };
    for quote in ['"', '`'] {
        if let Some(quoted) = inner.strip_prefix(quote) {
            let (value, rest) = quoted.split_once(quote)?;
            // gofail rejects texts with escape sequences.
            let is_plain = quote == '`' || !value.contains('\\');
            let rest = rest.strip_prefix(')').filter(|_| is_plain)?;
            return Some((Value::Text(value.to_owned()), rest));
        }
    }
    let (value, rest) = inner.split_once(')')?;
    let value = match value {
        "" => Value::Nothing,
        "true" => Value::Boolean(true),
        "false" => Value::Boolean(false),
        number => Value::Number(number.parse().ok()?),
    };
    Some((value, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_with_which_gofail_panics_are_rejected() {
        for text in ["3*", "return(1", "return(true", "return(x)", "break"] {
            assert!(Terms::parse(text).is_none(), "{text}");
        }
    }

    #[test]
    fn a_percentage_is_a_probability() {
        let terms = Terms::parse("25.0%return").expect("valid terms");
        for _ in 0..2000 {
            terms.next(|_| Some(()));
        }
        // The standard deviation is 19.
        assert!((350..650).contains(&terms.count()), "{}", terms.count());
    }
}
