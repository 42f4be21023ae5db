//! The messages in a status: their length, and their comparison without the numbers in them.

use crd::QuorateClusterStatus;

/// The schema's limit of characters in a message. An error about a large cluster has some hundred.
const MESSAGE_MAX: usize = 2048;

pub(super) fn bounded(mut text: String) -> String {
    if let Some((at, _)) = text.char_indices().nth(MESSAGE_MAX) {
        text.truncate(at);
    }
    text
}

/// Whether two statuses differ only in numbers within messages, which change all the time.
pub(crate) fn same_but_numbers(old: &QuorateClusterStatus, new: &QuorateClusterStatus) -> bool {
    let without = |status| {
        let mut status = with_messages(status, without_numbers);
        if let Some(migration) = &mut status.migration {
            migration.lag = migration.lag.map(i64::signum);
        }
        status
    };
    without(old) == without(new)
}

/// Whether two statuses differ only in durations within messages.
pub(crate) fn same_but_durations(old: &QuorateClusterStatus, new: &QuorateClusterStatus) -> bool {
    with_messages(old, without_durations) == with_messages(new, without_durations)
}

fn with_messages(status: &QuorateClusterStatus, edit: fn(&str) -> String) -> QuorateClusterStatus {
    let mut status = status.clone();
    let waiting = status.waiting.iter_mut().map(|wait| &mut wait.message);
    let blocked = status.blocked.iter_mut().map(|blocked| &mut blocked.message);
    let conditions = status.conditions.iter_mut().map(|condition| &mut condition.message);
    let migration = status.migration.iter_mut().flat_map(|migration| &mut migration.waiting_for);
    for message in waiting.chain(blocked).chain(conditions).chain(migration) {
        *message = edit(message);
    }
    status
}

fn without_durations(message: &str) -> String {
    let is_duration = |word: &str| {
        let word = word.trim_matches(['(', ')', ',', ';', ':', '.']);
        word.ends_with(['h', 'm', 's']) && without_numbers(word).is_empty()
    };
    let words = message.split(' ').filter(|word| !is_duration(word));
    words.collect::<Vec<_>>().join(" ")
}

/// The number in a name such as `a-1` stays.
pub(super) fn without_numbers(message: &str) -> String {
    // Durations have units: "850ms", "12s", "9m30s".
    let mut after_digit = false;
    let mut in_name = false;
    let mut words = message.to_owned();
    words.retain(|c| {
        let unit = after_digit && matches!(c, 'h' | 'm' | 's');
        in_name = c == '-' || in_name && c.is_ascii_alphanumeric();
        after_digit = !in_name && (c.is_ascii_digit() || unit);
        !after_digit
    });
    words
}

#[cfg(test)]
mod tests {
    use crd::Waiting;

    use super::*;

    fn with_message(message: &str) -> QuorateClusterStatus {
        QuorateClusterStatus {
            waiting: vec![Waiting {
                reason: "MemberCannotStart".to_owned(),
                message: message.to_owned(),
                ..Waiting::default()
            }],
            ..QuorateClusterStatus::default()
        }
    }

    #[test]
    fn only_changes_of_the_text_around_numbers_change_a_status() {
        let old = with_message("a-1 has been healthy for 850ms, 9m30s are needed");
        assert!(same_but_numbers(
            &old,
            &with_message("a-1 has been healthy for 2s, 9m30s are needed")
        ));
        assert!(!same_but_numbers(
            &with_message("a-1 cannot start: its claim is not bound"),
            &with_message("a-1 cannot start: its image cannot be pulled")
        ));
    }

    #[test]
    fn names_are_no_numbers_and_counts_are_no_durations() {
        let old = with_message("a-1 has index 7, for 850ms; 1 of 5 voters answer");
        for (message, but_numbers, but_durations) in [
            ("a-1 has index 7, for 1h2m3s; 1 of 5 voters answer", true, true),
            ("a-1 has index 8, for 850ms; 1 of 5 voters answer", true, false),
            ("a-1 has index 7, for 850ms; 2 of 5 voters answer", true, false),
            ("a-12 has index 7, for 850ms; 1 of 5 voters answer", false, false),
        ] {
            let new = with_message(message);
            assert_eq!(same_but_numbers(&old, &new), but_numbers, "{message}");
            assert_eq!(same_but_durations(&old, &new), but_durations, "{message}");
        }
    }
}
