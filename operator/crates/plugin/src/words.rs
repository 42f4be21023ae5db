//! Texts and tables that several commands use.

use crd::{Health, QuorumNumbers, Role, Time};
use k8s_openapi::jiff::Timestamp;

/// Returns the text for a role.
pub(crate) fn role(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Voter => "voter",
        Role::Learner => "learner",
        Role::None => "no member",
        Role::Unknown => "unknown",
    }
}

/// Returns the text for a member's health.
pub(crate) fn health(health: Health) -> &'static str {
    match health {
        Health::Healthy => "healthy",
        Health::Unhealthy => "unhealthy",
        Health::Unknown => "unknown",
    }
}

/// `3 voters, 2 healthy, 2 needed: tolerates no failure`, as in `quorate explain`.
pub(crate) fn quorum(numbers: &QuorumNumbers) -> String {
    let tolerance = match numbers.tolerance {
        _ if numbers.healthy_voters < numbers.needed => {
            "not enough voters are known to be healthy".to_owned()
        }
        ..=0 => "tolerates no failure".to_owned(),
        1 => "tolerates 1 failure".to_owned(),
        many => format!("tolerates {many} failures"),
    };
    let zones = match numbers.zone_tolerance {
        None => String::new(),
        Some(..=0) => "; may lose no zone".to_owned(),
        Some(1) => "; may lose 1 zone".to_owned(),
        Some(many) => format!("; may lose {many} zones"),
    };
    let learners = match numbers.learners {
        0 => String::new(),
        1 => " and 1 learner".to_owned(),
        many => format!(" and {many} learners"),
    };
    format!(
        "{} {}{learners}, {} healthy, {} needed: {tolerance}{zones}",
        numbers.voters,
        if numbers.voters == 1 { "voter" } else { "voters" },
        numbers.healthy_voters,
        numbers.needed
    )
}

/// Returns the age of a time: `12s`, `9m30s`, `5h10m`, `3d4h`.
pub(crate) fn age(since: &Time, now: Timestamp) -> String {
    span(now.as_second().saturating_sub(since.0.as_second()).max(0))
}

/// Formats a duration in seconds.
pub(crate) fn span(seconds: i64) -> String {
    let pair = |of: i64, unit: &str, rest: i64, small: &str| match rest {
        0 => format!("{of}{unit}"),
        _ => format!("{of}{unit}{rest}{small}"),
    };
    match seconds {
        ..60 => format!("{seconds}s"),
        60..3600 => pair(seconds / 60, "m", seconds % 60, "s"),
        3600..86_400 => pair(seconds / 3600, "h", seconds / 60 % 60, "m"),
        _ => pair(seconds / 86_400, "d", seconds / 3600 % 24, "h"),
    }
}

/// Formats a table like kubectl: aligned columns, three spaces apart. The first row has the titles.
pub(crate) fn columns<const N: usize>(rows: &[[String; N]], indent: &str) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let mut text = String::new();
    for row in rows {
        let mut line = indent.to_owned();
        for (column, cell) in row.iter().enumerate() {
            let width = width(column).unwrap_or(0);
            line.push_str(&format!("{cell:<width$}   "));
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// Returns `-` if the value is unknown.
pub(crate) fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}
