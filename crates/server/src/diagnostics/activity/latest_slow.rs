//! Recent slow commands for the dashboard: their slow log entries without the command bodies, which
//! contain document values. Commands with the same name, namespace, shape, plan and error code are merged.

use std::collections::VecDeque;

use bson::{Bson, Document};
use parking_lot::Mutex;
use server_messages::activity::SlowCommand;

/// Maximum number of distinct entries.
const KEPT_MAX: usize = 50;

#[derive(Debug, Default)]
pub(crate) struct LatestSlow(Mutex<VecDeque<SlowCommand>>);

impl LatestSlow {
    /// Records a slow log line, if it describes a command.
    pub(crate) fn keep(&self, line: &Document) {
        let Some(mut command) = command(line) else {
            return;
        };
        let mut kept = self.0.lock();
        let alike = kept.iter().position(|it| is_alike(it, &command));
        if let Some(before) = alike.and_then(|place| kept.remove(place)) {
            command.times += before.times;
            command.longest_ms = command.longest_ms.max(before.longest_ms);
        }
        if kept.len() == KEPT_MAX {
            kept.pop_front();
        }
        kept.push_back(command);
    }

    /// The recorded commands, attributed to `member`.
    pub(super) fn read(&self, member: u64) -> Vec<SlowCommand> {
        let kept = self.0.lock().iter().cloned().collect::<Vec<_>>();
        let kept = kept.into_iter();
        kept.map(|command| SlowCommand { member, ..command })
            .collect()
    }
}

fn is_alike(one: &SlowCommand, other: &SlowCommand) -> bool {
    let kind = |it: &SlowCommand| (it.error_code, it.plan.clone(), it.shape.clone());
    one.command == other.command && one.namespace == other.namespace && kind(one) == kind(other)
}

fn command(line: &Document) -> Option<SlowCommand> {
    let about = line.get_document("attr").ok()?;
    let text = |name| about.get_str(name).ok().map(str::to_owned);
    let number = |name| match about.get(name)? {
        Bson::Int32(number) => Some(i64::from(*number)),
        Bson::Int64(number) => Some(*number),
        _ => None,
    };
    Some(SlowCommand {
        member: 0,
        at_ms: line.get_datetime("t").ok()?.timestamp_millis(),
        command: text("name")?,
        namespace: text("ns")?,
        took_ms: number("durationMillis")?,
        times: 1,
        longest_ms: number("durationMillis")?,
        shape: text("queryShape"),
        plan: text("planSummary"),
        keys_examined: number("keysExamined"),
        documents_examined: number("docsExamined"),
        returned: number("nreturned"),
        error_code: number("errCode"),
    })
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    fn line(at: i64, collection: &str, took: i64) -> Document {
        doc! {
            "t": bson::DateTime::from_millis(at), "msg": "Slow query",
            "attr": { "name": "find", "ns": collection, "command": {"filter": {"name": "secret"}},
                "planSummary": "COLLSCAN", "docsExamined": 7, "durationMillis": took },
        }
    }

    #[test]
    fn the_latest_slow_commands_are_kept_without_their_bodies() {
        let slow = LatestSlow::default();
        for number in 0..KEPT_MAX as i64 + 3 {
            slow.keep(&line(number, &format!("a.{number}"), 200));
        }
        slow.keep(&doc! { "t": bson::DateTime::from_millis(1), "msg": "transaction", "attr": {"durationMillis": 1} });
        let kept = slow.read(4);
        assert_eq!(
            (kept.len(), kept[0].at_ms, kept[0].member),
            (KEPT_MAX, 3, 4)
        );
        let told = bson::serialize_to_document(&kept[0]).expect("a document");
        assert!(!told.to_string().contains("secret"), "{told}");
        assert_eq!(kept[0].documents_examined, Some(7));
    }

    #[test]
    fn similar_slow_commands_are_merged_into_the_latest() {
        let slow = LatestSlow::default();
        for (at, collection, took) in [(1, "a.b", 900), (2, "a.c", 200), (3, "a.b", 300)] {
            slow.keep(&line(at, collection, took));
        }
        let kept = slow.read(1);
        let shown: Vec<_> = kept
            .iter()
            .map(|it| (it.at_ms, it.took_ms, it.times, it.longest_ms))
            .collect();
        assert_eq!(shown, [(2, 200, 1, 200), (3, 300, 2, 900)]);
    }
}
