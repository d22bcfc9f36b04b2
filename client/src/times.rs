//! Points in time, as operators type and read them.

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use kvorum_types::parse_duration;

/// Reads a time that is not in the future. One without an offset is in the local time zone.
///
/// | text | means |
/// |---|---|
/// | `10:05`, `10:05:30` | today, or yesterday if that is still ahead |
/// | `10m ago`, `1h30m ago`, `2d ago` | a duration before now; a day has 24 hours |
/// | `2026-12-26 10:05`, also with `T` or seconds; `2026-12-26` | that day |
/// | `2026-12-26T10:05:00+01:00` | RFC 3339 |
pub fn parse(text: &str) -> Result<Timestamp, String> {
    parse_at(text, &ZonedDateTime::now())
}

/// Refuses the revision of a typed time if it is that of the empty store. A cluster does not know when it was created, so
/// every time before its first write has that revision, and an undo to a mistyped year would delete all keys.
pub fn check_revision(revision: i64) -> Result<i64, &'static str> {
    match revision {
        ..=1 => Err(
            "that time is before the cluster's first write; for the empty store, give revision 1",
        ),
        _ => Ok(revision),
    }
}

/// Formats a time as RFC 3339 with the offset of the local zone, which [`parse`] reads back.
pub fn format(time: Timestamp) -> String {
    format_in(time, &TimeZone::system())
}

/// Formats seconds since the Unix epoch as RFC 3339 with the offset of `zone`. `None` beyond the year 9999.
pub fn format_unix(seconds: u64, zone: &TimeZone) -> Option<String> {
    let time = Timestamp::from_second(seconds.try_into().ok()?).ok()?;
    Some(format_in(time, zone))
}

/// Seconds since the Unix epoch; 0 for an earlier time.
pub fn unix_seconds(time: Timestamp) -> u64 {
    time.as_second().try_into().unwrap_or(0)
}

fn format_in(time: Timestamp, zone: &TimeZone) -> String {
    format!("{:.0}", time.display_with_offset(zone.to_offset(time)))
}

fn parse_at(text: &str, now: &ZonedDateTime) -> Result<Timestamp, String> {
    let text = text.trim();
    let zone = now.time_zone();
    let time = if let Some(age) = text.strip_suffix("ago") {
        let age = parse_duration(age.trim_end()).map_err(|error| format!("{text:?}: {error}"))?;
        now.timestamp().checked_sub(age).map_err(|_| "that is too long ago")?
    } else if let Some(time) = rfc_3339(text) {
        time
    } else if let Some(local) = local_time(text, now.datetime()) {
        let time = zone.to_ambiguous_timestamp(local);
        if time.is_ambiguous() {
            let local = local.strftime("%F %T");
            return Err(format!(
                "clocks were changed at {local}: give the time with an offset, as in RFC 3339"
            ));
        }
        time.unambiguous().map_err(|_| format!("{text} is in the future"))?
    } else {
        return Err(format!(
            "{text:?} is no time: use 10:05, \"10m ago\" (in quotes), \"2026-12-26 10:05\" or 2026-12-26T10:05:00Z"
        ));
    };
    if time > now.timestamp() {
        return Err(format!("{} is in the future", format_in(time, zone)));
    }
    Ok(time)
}

/// Reads a time with seconds and an offset. The library also accepts the short forms of ISO 8601, in which the typing error
/// `10-05` is the hour 10 at the offset -05.
fn rfc_3339(text: &str) -> Option<Timestamp> {
    let has_seconds = text.get(11..19).is_some_and(|time| Time::strptime("%H:%M:%S", time).is_ok());
    text.parse().ok().filter(|_| has_seconds)
}

/// Reads a date, a time of day, or both.
fn local_time(text: &str, now: DateTime) -> Option<DateTime> {
    // With a shorter year, as in 26-12-29, neither the century nor the order of the fields is known.
    let date = |text| Date::strptime("%Y-%m-%d", text).ok().filter(|day| day.year() >= 1000);
    let time_of_day =
        |text| ["%H:%M:%S", "%H:%M"].iter().find_map(|form| Time::strptime(form, text).ok());
    if let Some((day, time)) = text.split_once([' ', 'T']) {
        return Some(date(day)?.to_datetime(time_of_day(time)?));
    }
    if let Some(day) = date(text) {
        return Some(day.to_datetime(Time::midnight()));
    }
    let today = now.date().to_datetime(time_of_day(text)?);
    if today <= now { Some(today) } else { today.yesterday().ok() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<String, String> {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let now: Timestamp = "2026-12-26T12:00:00+01:00".parse().unwrap();
        parse_at(text, &now.to_zoned_datetime(zone.clone())).map(|time| format_in(time, &zone))
    }

    #[test]
    fn times_are_read_and_formatted_in_the_local_zone() {
        for (text, expected) in [
            ("10:05", "2026-12-26T10:05:00+01:00"),
            ("9:05:30", "2026-12-26T09:05:30+01:00"),
            ("12:00", "2026-12-26T12:00:00+01:00"),
            ("23:50", "2026-12-25T23:50:00+01:00"),
            ("10m ago", "2026-12-26T11:50:00+01:00"),
            ("36h30m ago", "2026-12-24T23:30:00+01:00"),
            ("2d ago", "2026-12-24T12:00:00+01:00"),
            ("1d12h ago", "2026-12-25T00:00:00+01:00"),
            ("2026-12-24", "2026-12-24T00:00:00+01:00"),
            ("2026-12-24 18:00", "2026-12-24T18:00:00+01:00"),
            ("2026-12-24T18:00:07", "2026-12-24T18:00:07+01:00"),
            ("2026-07-01 18:00", "2026-07-01T18:00:00+02:00"),
            ("2026-12-26 10:05:00Z", "2026-12-26T11:05:00+01:00"),
            ("2026-12-26T10:05:00.5Z", "2026-12-26T11:05:00+01:00"),
        ] {
            assert_eq!(read(text).as_deref(), Ok(expected), "{text}");
            assert_eq!(read(expected).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn utc_is_written_with_its_offset() {
        assert_eq!(format_unix(86_400, &TimeZone::UTC).unwrap(), "1970-01-02T00:00:00+00:00");
        assert_eq!(format_unix(1 << 62, &TimeZone::UTC), None);
    }

    #[test]
    fn other_texts_are_refused_with_a_reason() {
        for (text, reason) in [
            ("", "is no time"),
            ("10m", "\"10m ago\" (in quotes)"),
            ("26-12-24 22:02", "is no time"),
            ("12-11-26", "is no time"),
            ("25:00", "is no time"),
            ("2026-12-24 10-05", "is no time"),
            ("2026-12-24 10:05-11:00", "is no time"),
            ("2026-03-29 02:30", "clocks were changed at 2026-03-29 02:30:00"),
            ("2026-10-25 02:30", "clocks were changed at 2026-10-25 02:30:00"),
            ("9999-12-31 23:59", "is in the future"),
            ("10 ago", "missing unit"),
            ("4000000000d ago", "too long"),
            ("2026-12-26T11:00:01Z", "2026-12-26T12:00:01+01:00 is in the future"),
        ] {
            assert!(read(text).unwrap_err().contains(reason), "{text}: {:?}", read(text));
        }
    }
}
