//! CPU time used by members that run on this machine.

use bson::{RawBsonRef, RawDocument};
use client::integer;

/// The unit of the times in `/proc/PID/stat`: USER_HZ, which is 100 on all of Rust's Linux targets.
const TICKS_PER_SECOND: f64 = 100.0;

/// Total CPU seconds of all members; `None` if a member is remote or `/proc` is unavailable.
pub(super) fn seconds(status: &RawDocument) -> Option<f64> {
    let members = status.get_array("members").ok()?;
    members
        .into_iter()
        .map(|member| of_member(member.ok()?))
        .sum()
}

fn of_member(member: RawBsonRef<'_>) -> Option<f64> {
    let member = member.as_document()?;
    let (host, _) = member.get_str("listen").ok()?.rsplit_once(':')?;
    let is_here = ["127.0.0.1", "localhost", "[::1]"].contains(&host);
    let process = integer(member, "pid").filter(|_| is_here)?;
    in_stat(&std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?)
}

/// The user plus system CPU seconds in a `/proc/PID/stat` line. Fields are counted from the last
/// `)`, because the program name may contain spaces and parentheses.
fn in_stat(stat: &str) -> Option<f64> {
    let (_, numbers) = stat.rsplit_once(')')?;
    let mut numbers = numbers.split_ascii_whitespace().skip(11);
    let mut seconds = || Some(numbers.next()?.parse::<f64>().ok()? / TICKS_PER_SECOND);
    Some(seconds()? + seconds()?)
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;

    use super::*;

    #[test]
    fn cpu_times_are_parsed_when_the_program_name_has_parentheses() {
        let stat = "77 (a) b (c)) S 1 77 77 0 -1 4194560 1 2 3 4 150 50 9 9 20 0 1 0";
        assert_eq!(in_stat(stat), Some(2.0));
    }

    #[test]
    fn cpu_time_is_unknown_for_remote_members() {
        let status = rawdoc! { "members": [{ "listen": "10.0.0.7:27017", "pid": 1 }] };
        assert_eq!(seconds(&status), None);
    }
}
