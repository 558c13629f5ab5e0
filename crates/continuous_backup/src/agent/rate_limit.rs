//! The rate limit of a task that uploads or downloads.

use std::time::Duration;

use super::context::Context;

/// Time spent in requests counts towards the allowance, but at most this much accumulates.
const BURST: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct RateLimit {
    due: Duration,
}

impl RateLimit {
    pub fn charge(&mut self, context: &Context, bytes: u64) {
        let rate = context.settings.bytes_per_second;
        if rate > 0 {
            self.due = self.due.max(context.member.now().saturating_sub(BURST));
            self.due += Duration::from_secs_f64(bytes as f64 / rate as f64);
        }
    }

    /// The time until the next transfer may start.
    pub fn delay(&self, context: &Context) -> Duration {
        self.due.saturating_sub(context.member.now())
    }
}
