//! Asks members in order, without letting one that hangs delay the others for its whole timeout.
//!
//! While members answer promptly, only one is asked at a time, and none after the caller has
//! stopped iterating. An attempt that is still running then ends by its own timeout.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

/// How long an attempt runs before the next one starts beside it.
const HEAD_START: Duration = Duration::from_millis(500);

/// The result of one attempt for each host, in the order of completion.
pub struct Staggered<T> {
    ask: Arc<dyn Fn(&str) -> T + Send + Sync>,
    waiting: VecDeque<String>,
    running: usize,
    sender: Sender<thread::Result<T>>,
    results: Receiver<thread::Result<T>>,
}

impl<T> Staggered<T> {
    /// Prepares to call `ask`, which must have a timeout, for each host.
    pub fn new(
        hosts: impl IntoIterator<Item = String>,
        ask: impl Fn(&str) -> T + Send + Sync + 'static,
    ) -> Self {
        let (sender, results) = channel();
        Staggered {
            ask: Arc::new(ask),
            waiting: hosts.into_iter().collect(),
            running: 0,
            sender,
            results,
        }
    }

    pub(crate) fn push(&mut self, host: String) {
        self.waiting.push_back(host);
    }

    fn finish(&mut self, result: thread::Result<T>) -> T {
        self.running -= 1;
        result.unwrap_or_else(|panic| resume_unwind(panic))
    }
}

impl<T: Send + 'static> Iterator for Staggered<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        while let Some(host) = self.waiting.pop_front() {
            let ask = Arc::clone(&self.ask);
            let sender = self.sender.clone();
            let asked = host.clone();
            let attempt = move || drop(sender.send(catch_unwind(AssertUnwindSafe(|| ask(&asked)))));
            let is_alone = self.running == 0 && self.waiting.is_empty();
            if is_alone || thread::Builder::new().spawn(attempt).is_err() {
                return Some((self.ask)(&host));
            }
            self.running += 1;
            if let Ok(result) = self.results.recv_timeout(HEAD_START) {
                return Some(self.finish(result));
            }
        }
        if self.running == 0 {
            return None;
        }
        let result = self.results.recv().expect("`self` holds a sender");
        Some(self.finish(result))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn a_hung_host_is_overtaken_and_its_late_answer_still_counts() {
        let release = Arc::new(Barrier::new(2));
        let held = Arc::clone(&release);
        let mut answers = Staggered::new(["hung", "healthy"].map(String::from), move |host| {
            if host == "hung" {
                held.wait();
            }
            host.to_owned()
        });
        assert_eq!(answers.next().as_deref(), Some("healthy"));
        release.wait();
        assert_eq!(Vec::from_iter(answers), ["hung"]);
    }
}
