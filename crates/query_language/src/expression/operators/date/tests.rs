//! Tests the calendar against counting days one by one, time zones against their rules, and
//! formatting against parsing.

use std::sync::Arc;

use document::{DocumentError, Edition, ErrorKind};
use proptest::prelude::*;

use super::arithmetic::{TimeUnit, later};
use super::civil::{Civil, DAY_MS, days, days_in_month, iso_days};
use super::format::{ISO_UTC, format};
use super::zone::{UTC, Zone};
use crate::interruption;

fn parse(text: &str, pattern: Option<&str>, zone: Option<&Zone>) -> Result<i64, DocumentError> {
    super::parse::parse(text, pattern, zone, Edition::CURRENT)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn instants_round_trip_through_date_parts(millis in -9_000_000_000_000_000i64..9_000_000_000_000_000) {
        let civil = Civil::of(millis);
        prop_assert_eq!(civil.millis(), Some(millis));
        prop_assert!((1..=12).contains(&civil.month));
        prop_assert!((1..=days_in_month(civil.year, civil.month)).contains(&civil.day));
        let (year, week) = civil.iso_week(document::Edition::CURRENT);
        prop_assert_eq!(iso_days(year, week, civil.iso_weekday()), civil.day_number());
    }

    #[test]
    fn formatted_dates_parse_to_the_same_instant(millis in -60_000_000_000_000i64..250_000_000_000_000) {
        let text = format(ISO_UTC, millis, &UTC, document::Edition::CURRENT).expect("years of four digits");
        prop_assert_eq!(parse(&text, None, None), Ok(millis));
        prop_assert_eq!(parse(&text, Some(ISO_UTC), None), Ok(millis));
    }

    #[test]
    fn instants_round_trip_through_local_time(millis in 0i64..4_000_000_000_000, hours in -14i64..15) {
        let fixed = Zone::Fixed(hours * 3600);
        let edition = document::Edition::CURRENT;
        prop_assert_eq!(fixed.instant(fixed.local(millis, edition) as i64), millis);
        let named = Zone::parse("Europe/Berlin", edition).expect("built in");
        let back = named.instant(named.local(millis, edition) as i64);
        // A local time that occurs twice when the clocks go back maps to its second occurrence.
        prop_assert!(back == millis || back == millis + 3_600_000);
        prop_assert_eq!(later(millis, TimeUnit::Day, 0, &named, edition), Some(millis));
    }

    #[test]
    fn adding_months_clamps_the_day_to_the_target_month(millis in 0i64..4_000_000_000_000, months in -500i64..500) {
        let there = later(millis, TimeUnit::Month, months, &UTC, document::Edition::CURRENT).expect("in range");
        let (from, to) = (Civil::of(millis), Civil::of(there));
        prop_assert_eq!(to.year * 12 + to.month, from.year * 12 + from.month + months);
        prop_assert!(to.day == from.day || to.day == days_in_month(to.year, to.month));
    }

    #[test]
    fn the_parser_does_not_panic_on_arbitrary_text(text in ".{0,24}", pattern in "[%YmdHMSLGVujzZbB :-]{0,12}") {
        let _ = parse(&text, None, None);
        let _ = parse(&text, Some(&pattern), None);
    }
}

#[test]
fn days_are_counted_without_gaps() {
    let mut expected = days(1895, 1, 1);
    for year in 1895..2105 {
        for month in 1..=12 {
            for day in 1..=days_in_month(year, month) {
                assert_eq!(days(year, month, day), expected);
                let civil = Civil::of(expected * DAY_MS);
                assert_eq!((civil.year, civil.month, civil.day), (year, month, day));
                expected += 1;
            }
        }
    }
}

#[test]
fn skipped_and_ambiguous_local_times_resolve_at_dst_transitions() {
    let zone = Zone::parse("America/New_York", document::Edition::CURRENT).expect("built in");
    // 2024-03-10 02:30 does not exist, 2024-11-03 01:30 exists twice.
    let skipped = parse("2024-03-10T02:30:00", None, Some(&zone));
    assert_eq!(skipped, parse("2024-03-10T07:30:00Z", None, None));
    let twice = parse("2024-11-03T01:30:00", None, Some(&zone));
    assert_eq!(twice, parse("2024-11-03T06:30:00Z", None, None));
}

/// Strings that `Edition::Third` rejects or parses differently, with the results of MongoDB 8.0.
#[rustfmt::skip]
const RELATIVE_TEXTS: &[(&str, Option<&str>)] = &[
    ("2024-W24-3 +1 day", Some("2024-06-13T00:00:00.000Z")),
    ("2024W24 +1 month", Some("2024-07-11T00:00:00.000Z")),
    ("2024-W24-3 1 day ago", Some("2023-07-21T00:00:00.000Z")),
    ("2024-W24-3 tomorrow", Some("2024-01-02T00:00:00.000Z")),
    ("+1 day 2024-W24-3", Some("2024-06-12T00:00:00.000Z")),
    ("2024-W24-3 Friday", Some("2024-06-16T00:00:00.000Z")),
    ("2024-W24-3 last day of next month", Some("2024-02-29T00:00:00.000Z")),
    ("2024-W24-3 +2 weekdays", Some("2024-06-14T00:00:00.000Z")),
    ("@1718454645 +1 day", Some("2024-06-16T12:30:45.000Z")),
    ("@1718454645 +1 month", Some("2024-07-16T12:30:45.000Z")),
    ("1 day ago @1718454645", Some("2024-06-14T12:30:45.000Z")),
    ("@1718454645 1 day ago", Some("1915-07-18T11:29:15.000Z")),
    ("@-100.25 ago", Some("1970-01-01T00:01:39.750Z")),
    ("@1718454645.5 noon", Some("2024-06-16T00:30:45.500Z")),
    ("10:00 @5 11:00", Some("1970-01-01T11:00:05.000Z")),
    ("2024-06-15 @5 2023-01-01", Some("2023-01-01T00:00:05.000Z")),
    ("@5 UTC", None),
    ("UTC @5", None),
    ("@5 @5", None),
    ("2024-06-12 Monday ago", Some("2024-06-03T00:00:00.000Z")),
    ("2024-06-16 Sunday ago", Some("2024-06-16T00:00:00.000Z")),
    ("2024-06-16 Sunday ago ago", Some("2024-06-23T00:00:00.000Z")),
    ("2024-06-12 last Friday ago", Some("2024-06-14T00:00:00.000Z")),
    ("+5 msec @-100.25", Some("1969-12-31T23:58:19.750Z")),
    ("2024-06-16 this week ago", Some("2024-06-08T00:00:00.000Z")),
    ("2024-06-12 Friday ago next week", Some("2024-06-11T00:00:00.000Z")),
    ("2024-06-12 second Friday of ago", Some("2024-05-17T00:00:00.000Z")),
    ("2024-06-15 back of 7pm", Some("2024-06-15T19:15:00.000Z")),
    ("2024-06-15 front of 7pm", Some("2024-06-15T18:45:00.000Z")),
    ("2024-06-15 back of 12am", Some("2024-06-15T00:15:00.000Z")),
    ("2024-06-15 front of 12pm", Some("2024-06-15T23:45:00.000Z")),
    ("2024-06-15 front of 24", Some("2024-06-15T23:45:00.000Z")),
    ("2024-06-15 Back Of 7PM", Some("2024-06-15T18:45:00.000Z")),
    ("2024-06-15 10:00 back of 7  p.m. +02:00", Some("2024-06-15T17:15:00.000Z")),
    ("2024-06-15 back of 7 10:00", None),
    ("2024-06-15 front of 0", None),
    ("2024-06-15 back of 24", None),
    ("2024-06-15 back of 19pm", None),
    ("2024-06-15 back  of 7", None),
];

#[test]
fn relative_terms_combine_with_every_notation() {
    for (text, expected) in RELATIVE_TEXTS {
        let expected = expected.map(|it| parse(it, None, None).expect("ISO 8601"));
        assert_eq!(parse(text, None, None).ok(), expected, "{text}");
        let frozen = super::parse::parse(text, None, None, Edition::Third).ok();
        let before = (*text == "2024-W24-3 Friday").then(|| days(2024, 6, 14) * DAY_MS);
        assert_eq!(frozen, before, "{text}");
    }
}

#[test]
fn relative_terms_are_unlimited_but_parsing_is_interruptible() {
    struct Gone;
    impl interruption::Requester for Gone {
        fn has_given_up(&self) -> bool {
            true
        }
    }
    let text = "1970-01-01".to_owned() + &" +1 sec".repeat(1000);
    assert_eq!(parse(&text, None, None), Ok(1_000_000));
    let parsed = interruption::during(Arc::new(Gone), || parse(&text, None, None));
    assert_eq!(parsed.map_err(|it| it.kind), Err(ErrorKind::Interrupted));
}
