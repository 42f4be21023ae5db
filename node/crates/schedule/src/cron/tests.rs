//! Examples, and comparisons with a clock that is read every minute and with `cronexpr`.

use jiff::SignedDuration;
use testkit::Rng;

use super::*;

const NAMES: SettingNames = SettingNames { schedule: "spec.schedule", time_zone: "spec.timeZone" };
const MINUTE: SignedDuration = SignedDuration::from_mins(1);

fn next(expression: &str, zone: &str, after: &str) -> Option<String> {
    let cron = Cron::parse(expression, Some(zone), NAMES).unwrap();
    cron.next(after.parse().unwrap()).map(|time| time.to_string())
}

#[test]
fn no_time_is_lost_to_a_change_of_the_clock_or_of_the_year() {
    #[rustfmt::skip]
    let cases = [
        ("0 3 4 4 *", "Australia/Lord_Howe", "2027-01-10T00:00:00Z", "2027-04-03T16:30:00Z"),
        ("30 2 * * *", "Europe/Berlin", "2027-03-27T01:30:00Z", "2027-03-28T01:00:00Z"),
        ("30 2 * * *", "Europe/Berlin", "2027-03-28T01:00:00Z", "2027-03-29T00:30:00Z"),
        ("30 2 * * *", "Europe/Berlin", "2027-10-31T00:30:00Z", "2027-10-31T01:30:00Z"),
        ("@midnight", "America/Santiago", "2027-09-04T12:00:00Z", "2027-09-05T04:00:00Z"),
        ("0 12 30 12 *", "Pacific/Apia", "2011-06-01T00:00:00Z", "2011-12-30T10:00:00Z"),
        ("0 3 L * *", "UTC", "2026-12-01T00:00:00Z", "2026-12-31T03:00:00Z"),
        ("0 3 ? * friL", "UTC", "2026-12-01T00:00:00Z", "2026-12-25T03:00:00Z"),
        ("0 0 29 2 *", "Europe/Berlin", "2096-03-01T00:00:00Z", "2104-02-28T23:00:00Z"),
        (" @Yearly\n", "+02:00", "2027-01-10T00:00:00Z", "2027-12-31T22:00:00Z"),
    ];
    for (expression, zone, after, expected) in cases {
        let found = next(expression, zone, after);
        assert_eq!(found.as_deref(), Some(expected), "{expression} in {zone}");
    }
}

#[test]
fn a_step_of_the_whole_range_selects_the_first_value() {
    for (expression, zone, expected) in [
        ("0 */24 * * *", "UTC", "2027-01-11T00:00:00Z"),
        ("*/60 * * * *", "UTC+0", "2027-01-10T01:00:00Z"),
        ("5/60 1,3-23/24 * * *", "-02:00", "2027-01-10T03:05:00Z"),
        ("0 0 */31 */12 *", "CET-1CEST,M3.5.0,M10.5.0/3", "2027-12-31T23:00:00Z"),
    ] {
        let found = next(expression, zone, "2027-01-10T00:00:00Z");
        assert_eq!(found.as_deref(), Some(expected), "{expression}");
    }
}

#[test]
fn the_search_ends_at_the_limits_of_time() {
    for zone in ["UTC", "Pacific/Kiritimati", "America/Santiago", "-25"] {
        for expression in ["* * * * *", "0 0 L * 5L", "0 0 30 2 *", "59 23 31W 12 *"] {
            let cron = Cron::parse(expression, Some(zone), NAMES).unwrap();
            for days in [0, 1, 5, 40, 800] {
                let span = SignedDuration::from_hours(24 * days);
                for after in [Timestamp::MIN + span, Timestamp::MAX - span] {
                    assert!(cron.next(after).is_none_or(|next| next > after));
                }
            }
        }
    }
}

#[test]
fn an_error_is_one_line_that_names_the_field() {
    for (expression, zone, part) in [
        ("61 * * * *", "UTC", "the minute \"61\" in spec.schedule: value"),
        ("0 0 * * 5-1", "UTC", "the weekday \"5-1\""),
        ("0 0 0 * * *", "UTC", "five fields"),
        ("0 */48 * * *", "UTC", "at most 24"),
        ("0 3-24/24 * * *", "UTC", "the hour \"3-24/24\""),
        ("@daily", "UTC+2", "east or west"),
        ("@daily", "GMT-05:00", "east or west"),
        ("@daily", "IST+5:30", "east or west"),
        ("@daily", "Mars/Olympus", "spec.timeZone: Mars/Olympus"),
    ] {
        let error = Cron::parse(expression, Some(zone), NAMES).err().unwrap();
        assert!(error.contains(part) && !error.contains('\n'), "{error}");
    }
}

/// The text of a field, and its meaning.
type Field = (String, Box<dyn Fn(DateTime) -> bool>);

/// A field that often matches `near`.
fn field(random: &mut Rng, at: usize, near: DateTime) -> Field {
    let (low, high, read): (i8, i8, fn(DateTime) -> i8) = match at {
        0 => (0, 59, DateTime::minute),
        1 => (0, 23, DateTime::hour),
        2 => (1, 31, DateTime::day),
        3 => (1, 12, DateTime::month),
        _ => (0, 6, |time| time.weekday().to_sunday_zero_offset()),
    };
    let value = read(near);
    let other = low + random.index((high - low + 1) as usize) as i8;
    let from = value.min(other);
    let to = value.max(other);
    let step = 1 + random.index(5) as i8;
    let week = (near.day() - 1) / 7 + 1;
    let of = |text: String, has: Box<dyn Fn(i8, DateTime) -> bool>| -> Field {
        (text, Box::new(move |time| has(read(time), time)))
    };
    match (random.index(if at < 2 { 6 } else { 12 }), at) {
        (0 | 1, _) => of(format!("{value}"), Box::new(move |x, _| x == value)),
        (2, _) => of(format!("{from},{to}"), Box::new(move |x, _| x == from || x == to)),
        (3, _) => of(format!("*/{step}"), Box::new(move |x, _| (x - low) % step == 0)),
        (4, _) => of(
            format!("{from}-{to}/{step}"),
            Box::new(move |x, _| (from..=to).contains(&x) && (x - from) % step == 0),
        ),
        (6 | 7, 2) => of("L".to_owned(), Box::new(|x, time| x == time.days_in_month())),
        (6, 4) => of(
            format!("{value}L"),
            Box::new(move |x, time| x == value && time.day() + 7 > time.days_in_month()),
        ),
        (7, 4) => of(
            format!("{value}#{week}"),
            Box::new(move |x, time| x == value && (time.day() - 1) / 7 + 1 == week),
        ),
        _ => of("*".to_owned(), Box::new(|_, _| true)),
    }
}

fn model_matches(fields: &[Field; 5], time: DateTime) -> bool {
    let [minute, hour, day, month, weekday] = fields;
    // As in Vixie's cron, one of two restricted fields for the day is enough.
    let needs_both = day.0.starts_with('*') || weekday.0.starts_with('*');
    let has_day =
        || if needs_both { day.1(time) && weekday.1(time) } else { day.1(time) || weekday.1(time) };
    minute.1(time) && hour.1(time) && month.1(time) && has_day()
}

/// Each seed has one case in every zone, near a change of its clock or the end of a year.
#[test]
fn the_times_are_those_of_a_clock_that_is_read_every_minute() {
    let number = |name, default: u64| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let first = number("QUORATE_SEED_FIRST", 1);
    let mut due_at_jumps = 0;
    for seed in first..first + number("QUORATE_SEEDS", 2) {
        let random = &mut Rng::new(seed);
        for name in jiff::tz::db().available() {
            let zone = TimeZone::get(name.as_str()).unwrap();
            let year = jiff::civil::date(1980 + random.index(70) as i16, 12, 31);
            let year = Offset::UTC.to_timestamp(year.into()).unwrap();
            let jump = zone.following(year).nth(random.index(2));
            let center = jump.filter(|_| random.index(5) > 0).map_or(year, |jump| jump.timestamp());
            let center = center.round(jiff::Unit::Minute).unwrap();
            let start = center - MINUTE * random.index(600) as i32;
            // By the clock before the change, so it may be skipped.
            let near = center + MINUTE * (random.index(180) as i32 - 75);
            let near = zone.to_offset(center - MINUTE).to_datetime(near);
            let fields = [0, 1, 2, 3, 4].map(|at| field(random, at, near));
            let expression = fields.each_ref().map(|field| field.0.as_str()).join(" ");
            let cron = Cron::parse(&expression, Some(name.as_str()), NAMES).unwrap();

            let mut after = start + SignedDuration::from_millis(random.index(2) as i64 * 59_999);
            let mut found = cron.next(after);
            let mut shown = zone.to_datetime(start);
            for now in (1..=900).map(|minutes| start + MINUTE * minutes) {
                let before = std::mem::replace(&mut shown, zone.to_datetime(now));
                let passed =
                    std::iter::successors(Some(before + MINUTE), |time| Some(*time + MINUTE));
                let mut skipped = passed.take_while(|time| *time < shown);
                let has_skipped = skipped.any(|time| model_matches(&fields, time));
                due_at_jumps += i32::from(has_skipped);
                let is_due = has_skipped || model_matches(&fields, shown);
                assert!(
                    found.is_none_or(|found| found >= now) && is_due == (found == Some(now)),
                    "seed {seed}: {expression} in {name} after {after}: {found:?}; due at {now}: {is_due}"
                );
                if is_due {
                    after = now;
                    found = cron.next(now);
                }
            }
        }
    }
    assert!(due_at_jumps > 0);
}

/// In zones without changes of the clock, where its search ends.
#[test]
fn the_times_are_those_of_cronexpr_except_for_the_end_of_december() {
    let choices: [&[&str]; 6] = [
        &["0", "*/7", "5/20", "10-20/3,59", "007"],
        &["*", "3", "*/5,1", "22-23"],
        &["*", "1W", "31W", "15W,L", "*/10", "29", "1,*/9"],
        &["*", "feb", "JAN-NOV/5", "2/3", "dec"],
        &["*", "7", "0-7/2", "mon-fri", "5L", "SUN#2", "*/3", "6/1"],
        &["UTC", "asia/kathmandu", "+0530", "-03", "EST5EDT", "Etc/GMT+12"],
    ];
    let random = &mut Rng::new(1);
    let mut compared = 0;
    for _ in 0..1000 {
        let [fields @ .., zone] = choices.map(|texts| texts[random.index(texts.len())]);
        let expression = fields.join("  ");
        let after = Timestamp::from_second(1_800_000_000 + random.index(1 << 28) as i64).unwrap();
        let old = cronexpr::parse_crontab(&format!("{} {zone}", expression.to_uppercase()));
        let Ok(old) = old.unwrap().find_next(after) else {
            continue;
        };
        let cron = Cron::parse(&expression, Some(zone), NAMES).unwrap();
        let new = cron.next(after).unwrap().to_zoned_datetime(old.time_zone().clone());
        let was_missed = expression.contains('L') && new.month() == 12 && new.day() > 24;
        assert!(
            new == old || was_missed && new < old,
            "{expression} after {after}: {new}, was {old}"
        );
        compared += 1;
    }
    assert!(compared > 800, "{compared}");
}
