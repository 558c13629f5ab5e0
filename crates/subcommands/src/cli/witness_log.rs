//! How `status`, `top` and `doctor` describe the log of a witness.

use server_messages::status::WitnessLog;

use super::status::{bytes_text, period};

/// What to do about a witness that is filling up, or is full.
pub(super) const REMEDY: &str =
    "bring back, remove or replace the absent data member, or grow the witness's disk";

/// Whether the witness cannot discard its log, or cannot add to it.
pub(super) fn needs_attention(log: &WitnessLog) -> bool {
    log.is_full || !log.waits_for.is_empty()
}

/// One sentence that says how long the witness's disk lasts.
pub(super) fn describe(log: &WitnessLog) -> String {
    let [retained, room] =
        [log.retained_bytes, log.room_bytes].map(|it| bytes_text(it.cast_signed()));
    let absent: Vec<String> = log
        .waits_for
        .iter()
        .map(|id| format!("member {id}"))
        .collect();
    let absent = absent.join(" and ");
    let time = log.seconds_left.map(period);
    let time = time.map(|it| format!(", about {it} at the current write rate"));
    let time = time.unwrap_or_default();
    match (log.is_full, absent.is_empty()) {
        (true, true) => "the witness is full, and acknowledges no writes".to_owned(),
        (true, false) => format!(
            "the witness is full with {retained} of log for {absent}, and acknowledges no writes"
        ),
        (false, true) => {
            format!("if a data member fails, the witness has room for {room} of log{time}")
        }
        (false, false) => format!(
            "the witness keeps {retained} of log for {absent}, and has room for {room} more{time}"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_is_shown_before_and_during_an_absence() {
        let mut log = WitnessLog {
            retained_bytes: 1 << 20,
            room_bytes: 1 << 30,
            ..WitnessLog::default()
        };
        assert!(describe(&log).ends_with("has room for 1.00 GiB of log"));
        assert!(!needs_attention(&log));
        (log.seconds_left, log.waits_for) = (Some(10_800), vec![2]);
        assert_eq!(
            describe(&log),
            "the witness keeps 1.00 MiB of log for member 2, and has room for 1.00 GiB more, \
             about 3 h at the current write rate"
        );
        assert!(needs_attention(&log));
        log.is_full = true;
        assert!(describe(&log).contains("is full with 1.00 MiB of log for member 2"));
    }
}
