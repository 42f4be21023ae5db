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
            months: (1..=12)
                .filter(|month| matches(&months, at(*month, 0, 0)))
                .collect(),
            days: only(&[2, 4])?,
            zone: DateTimeParser::new().parse_time_zone(zone).map_err(|_| {
                format!("correct {}: {zone} is unknown; expected a name from the time zone database, such as Europe/Berlin", names.time_zone)
            })?,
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

/// Parses an expression that has the fields at these positions, and otherwise `*`.
fn only(fields: &[&str; 5], positions: &[usize], name: &str) -> Result<Crontab, String> {
    let mut kept = ["*"; 5];
    for at in positions {
        kept[*at] = fields[*at];
    }
    cronexpr::parse_crontab(&format!("{} UTC", kept.join(" "))).map_err(|error| {
        // The cause follows a drawing of its position.
        let error = error.to_string();
        let at = positions[0];
        let cause = error.rsplit("^ ").next().unwrap_or_default();
        format!(
            "correct the {} {:?} in {name}: {cause}; an example is \"30 */6 * * 1-5\"",
            FIELDS[at], fields[at]
        )
    })
}

fn matches(crontab: &Crontab, minute: DateTime) -> bool {
    let time = Offset::UTC.to_timestamp(minute);
    time.is_ok_and(|time| crontab.matches(time).unwrap_or(false))
}

#[cfg(test)]
mod tests;
