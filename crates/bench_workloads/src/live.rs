//! The live progress line of a run, shown only on a terminal.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use load_generator::Limit;

use super::timeline::Timeline;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const REDRAW_EVERY: Duration = Duration::from_millis(500);

/// The state that the progress line displays.
pub(super) struct LiveView<'a> {
    /// If set, `show` waits for the run to end without drawing anything.
    pub quiet: bool,
    pub measured: Limit,
    pub timeline: &'a Timeline,
    pub ended: &'a AtomicU64,
    /// Whether any worker thread is still running.
    pub running: &'a dyn Fn() -> bool,
}

/// Shows progress until the run ends. Draws nothing unless stderr is a terminal.
pub(super) fn show(view: &LiveView<'_>) {
    let bar = match view.measured {
        Limit::Operations(count) => ProgressBar::new(count),
        Limit::Duration(duration) => ProgressBar::new(duration.as_secs()),
    };
    bar.set_style(
        ProgressStyle::with_template("{bar:24} {elapsed}  {msg}").expect("a fixed template"),
    );
    bar.set_draw_target(match view.quiet {
        true => ProgressDrawTarget::hidden(),
        false => ProgressDrawTarget::stderr(),
    });
    let mut last = (Instant::now(), 0);
    while (view.running)() {
        std::thread::sleep(POLL_INTERVAL);
        let passed = last.0.elapsed();
        if bar.is_hidden() || passed < REDRAW_EVERY {
            continue;
        }
        let ended = view.ended.load(Ordering::Relaxed);
        let rate = (ended - last.1) as f64 / passed.as_secs_f64();
        last = (Instant::now(), ended);
        draw(&bar, view, ended, rate);
    }
    bar.finish_and_clear();
}

fn draw(bar: &ProgressBar, view: &LiveView<'_>, ended: u64, rate: f64) {
    let mut message = format!("{rate:.0} operations/s");
    match view.timeline.latest() {
        None => message.push_str(", warming up"),
        Some(point) => {
            let ms = |us: u64| us as f64 / 1000.0;
            message.push_str(&format!(
                "  p50 {:.2} ms  p99 {:.2} ms  max {:.2} ms in the last second",
                ms(point.p50_us),
                ms(point.p99_us),
                ms(point.max_us)
            ));
            if let Limit::Duration(_) = view.measured {
                bar.set_position(point.second + 1);
            }
        }
    }
    if let Limit::Operations(count) = view.measured {
        bar.set_position(ended.min(count));
    }
    bar.set_message(message);
}
