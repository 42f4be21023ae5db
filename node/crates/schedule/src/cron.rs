//! The times of a schedule.
//!
//! A schedule is due whenever the clock of its zone shows a matching minute, so twice in an hour that
//! is repeated. Matching minutes that the clock skips are due at the jump.
//!
//! `cronexpr` parses the fields and matches dates. Its search is not used, because it does not end
//! at some changes of the clock. This one visits a limited number of days and of such changes.

use cronexpr::Crontab;
use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{Offset, TimeZone};
use jiff::{Timestamp, ToSpan as _};

/// Eight years, the longest time between two leap days. A schedule without a match in that time is
/// reported as invalid.
const DAYS_MAX: usize = 8 * 366;

/// Changes of the clock before the next match. No zone has had more than four in a year.
const TRANSITIONS_MAX: usize = 64;

const FIELDS: [&str; 5] = ["minute", "hour", "day", "month", "weekday"];

/// The minutes of an hour, and the hours of a day.
const SPANS: [u64; 2] = [60, 24];

/// The names of the two settings, for errors.
#[derive(Debug, Clone, Copy)]
pub struct SettingNames {
    pub schedule: &'static str,
    pub time_zone: &'static str,
}

/// A cron expression with its time zone.
pub struct Cron {
    /// In ascending order.
    times: Vec<Time>,
    months: Vec<i8>,
    /// The fields for the day and the weekday, which only have a meaning together.
    days: Crontab,
    zone: TimeZone,
}

impl Cron {
    /// Parses five fields, or a name such as `@daily`. The default zone is UTC.
    ///
    /// # Errors
    /// The setting that is wrong, and why.
    pub fn parse(
        expression: &str,
        zone: Option<&str>,
        names: SettingNames,
    ) -> Result<Self, String> {
        let expression = expression.trim().to_uppercase();
        let expression = match expression.as_str() {
            "@HOURLY" => "0 * * * *",
            "@DAILY" | "@MIDNIGHT" => "0 0 * * *",
            "@WEEKLY" => "0 0 * * 0",
            "@MONTHLY" => "0 0 1 * *",
            "@YEARLY" | "@ANNUALLY" => "0 0 1 1 *",
            fields => fields,
        };
        // As in a CronJob.
        let any = |field| if field == "?" { "*" } else { field };
        let fields: Vec<&str> = expression.split_whitespace().map(any).collect();
        let fields: [&str; 5] = fields.try_into().map_err(|_| {
            format!("correct {}: expected five fields, such as \"0 3 * * *\"", names.schedule)
        })?;
        let only = |positions: &[usize]| only(&fields, positions, names.schedule);
        let [minutes, hours, _, months, _] = [0, 1, 2, 3, 4].map(|at| only(&[at]));
        let minutes = minutes?;
        let hours = hours?;
        let months = months?;
        only(&[2])?;
        only(&[4])?;
        let at = |month, hour, minute| jiff::civil::datetime(2001, month, 1, hour, minute, 0, 0);
        let minutes: Vec<i8> =
            (0..60).filter(|minute| matches(&minutes, at(1, 0, *minute))).collect();
        let hours = (0..24).filter(|hour| matches(&hours, at(1, *hour, 0)));
        let times = hours.flat_map(|hour| minutes.iter().map(move |minute| at(1, hour, *minute)));
        let zone = zone.unwrap_or("UTC");
        Ok(Self {
            times: times.map(DateTime::time).collect(),
            months: (1..=12).filter(|month| matches(&months, at(*month, 0, 0))).collect(),
            days: only(&[2, 4])?,
            zone: parse_zone(zone, names.time_zone)?,
        })
    }

    /// The first time of the schedule that is later than `after`.
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        let mut offset = self.zone.to_offset(after);
        let mut shown =
            self.first_from(offset.to_datetime(after).checked_add(1.nanosecond()).ok()?)?;
        for transition in self.zone.following(after).take(TRANSITIONS_MAX) {
            let jump = transition.timestamp();
            if offset.to_timestamp(shown).ok()? < jump {
                break;
            }
            let from = offset.to_datetime(jump);
            let to = transition.offset().to_datetime(jump);
            if shown < to {
                return Some(jump);
            }
            if to < from {
                shown = self.first_from(to)?;
            }
            offset = transition.offset();
        }
        offset.to_timestamp(shown).ok()
    }

    /// The first matching minute of the calendar that is not before `start`.
    fn first_from(&self, start: DateTime) -> Option<DateTime> {
        let dates = std::iter::successors(Some(start.date()), |date| date.tomorrow().ok());
        dates
            .take(DAYS_MAX)
            .filter(|date| self.has(*date))
            .flat_map(|date| self.times.iter().map(move |time| date.to_datetime(*time)))
            .find(|minute| *minute >= start)
    }

    fn has(&self, date: Date) -> bool {
        if !self.months.contains(&date.month()) {
            return false;
        }
        // `cronexpr` never matches `L` in December. These Januaries begin with each of the weekdays.
        let mut januaries = (2001..=2010).map(|year| jiff::civil::date(year, 1, date.day()));
        let alike =
            januaries.find(|january| date.month() == 12 && january.weekday() == date.weekday());
        matches(&self.days, alike.unwrap_or(date).into())
    }
}

/// Parses a name, an offset such as `+02:00`, or a rule of POSIX with its changes of the clock.
fn parse_zone(text: &str, name: &str) -> Result<TimeZone, String> {
    const EXPECTED: &str = "expected a name from the time zone database, such as Europe/Berlin";
    let zone = DateTimeParser::new().parse_time_zone(text);
    let zone = zone.map_err(|_| format!("correct {name}: {text} is unknown; {EXPECTED}"))?;
    // For POSIX, UTC+2 is two hours west of Greenwich, and for most people two hours east.
    let is_short_rule =
        zone.iana_name().is_none() && !text.starts_with(['+', '-']) && !text.contains(',');
    if is_short_rule && !zone.to_offset(Timestamp::UNIX_EPOCH).is_zero() {
        return Err(format!(
            "correct {name}: {text} can mean east or west of Greenwich; {EXPECTED}, or an offset such as +02:00 for two hours east"
        ));
    }
    Ok(zone)
}

/// Parses an expression that has the fields at these positions, and otherwise `*`.
fn only(fields: &[&str; 5], positions: &[usize], name: &str) -> Result<Crontab, String> {
    let fail = |cause: &str| {
        let at = positions[0];
        format!(
            "correct the {} {:?} in {name}: {cause}; an example is \"30 */6 * * 1-5\"",
            FIELDS[at], fields[at]
        )
    };
    let mut kept = ["*"; 5].map(str::to_owned);
    for at in positions {
        let items = fields[*at].split(',').map(|item| without_whole_step(item, SPANS.get(*at)));
        kept[*at] = items.collect::<Result<Vec<_>, _>>().map_err(|cause| fail(&cause))?.join(",");
    }
    // The cause follows a drawing of its position.
    cronexpr::parse_crontab(&format!("{} UTC", kept.join(" ")))
        .map_err(|error| fail(error.to_string().rsplit("^ ").next().unwrap_or_default()))
}

/// Replaces an item such as `*/24`, which `cronexpr` rejects, by its first value. Other crons do that
/// for `*/48` too, which is not what its author intends.
fn without_whole_step<'a>(item: &'a str, span: Option<&u64>) -> Result<&'a str, String> {
    let (Some((range, step)), Some(&span)) = (item.split_once('/'), span) else {
        return Ok(item);
    };
    let number = |text: &str| text.parse::<u64>().ok();
    if number(step).is_some_and(|step| step > span) {
        return Err(format!(
            "a step begins again after {span}, so it can be at most {span}; use the next field for longer times"
        ));
    }
    let (first, last) =
        if range == "*" { ("0", "0") } else { range.split_once('-').unwrap_or((range, range)) };
    let is_valid =
        number(first).zip(number(last)).is_some_and(|(first, last)| first <= last && last < span);
    Ok(if is_valid && number(step) == Some(span) { first } else { item })
}

fn matches(crontab: &Crontab, minute: DateTime) -> bool {
    let time = Offset::UTC.to_timestamp(minute);
    time.is_ok_and(|time| crontab.matches(time).unwrap_or(false))
}

#[cfg(test)]
mod tests;
