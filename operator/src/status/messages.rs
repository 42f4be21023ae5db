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
    let without = |status: &QuorateClusterStatus| {
        let mut status = status.clone();
        let waiting = status.waiting.iter_mut().map(|one| &mut one.message);
        let blocked = status.blocked.iter_mut().map(|one| &mut one.message);
        let conditions = status.conditions.iter_mut().map(|one| &mut one.message);
        let migration = status.migration.iter_mut().flat_map(|one| {
            one.lag = one.lag.map(i64::signum);
            &mut one.waiting_for
        });
        for message in waiting.chain(blocked).chain(conditions).chain(migration) {
            *message = without_numbers(message);
        }
        status
    };
    without(old) == without(new)
}

pub(super) fn without_numbers(message: &str) -> String {
    // Durations have units: "850ms", "12s", "9m30s".
    let mut after_digit = false;
    let mut words = message.to_owned();
    words.retain(|c| {
        let unit = after_digit && matches!(c, 'h' | 'm' | 's');
        after_digit = c.is_ascii_digit() || unit;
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
}
