//! Terminal handling for `cstore top`. It draws on the alternate screen, and restores the terminal
//! however the command exits.

use std::io::{Stdout, Write, stdout};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::{Duration, Instant};

use crossterm::event::{Event, KeyCode, KeyEvent, KeyModifiers, poll, read};
use crossterm::style::{Attribute, Color, Print, ResetColor, SetAttribute, SetForegroundColor};
use crossterm::terminal::{
    Clear, ClearType, DisableLineWrap, EnableLineWrap, EnterAlternateScreen, LeaveAlternateScreen,
    disable_raw_mode, enable_raw_mode, size,
};
use crossterm::{cursor, queue};

use super::activity::Activity;
use super::layout::{Line, Piece, Size, Style, fit, piece};
use super::page;
use crate::cli::CliError;

/// Keyboard polling interval.
const KEY_PERIOD: Duration = Duration::from_millis(50);

/// Draws each update until the user quits.
pub(super) fn show(
    first: Activity,
    looks: &Receiver<Result<Activity, CliError>>,
) -> Result<(), CliError> {
    let told_to_end = watch_for_signals()?;
    let mut screen = Screen::open().map_err(CliError::Output)?;
    let mut latest = first;
    let mut lost: Option<(Instant, String)> = None;
    let mut is_new = true;
    while !told_to_end.load(Ordering::Relaxed) {
        match looks.try_recv() {
            Ok(Ok(activity)) => (latest, lost, is_new) = (activity, None, true),
            Ok(Err(error)) if is_final(&error) => return Err(error),
            Ok(Err(error)) => {
                let since = lost.map_or_else(Instant::now, |(since, _)| since);
                (lost, is_new) = (Some((since, error.to_string())), true);
            }
            Err(TryRecvError::Empty | TryRecvError::Disconnected) => {}
        }
        if std::mem::take(&mut is_new) {
            screen
                .draw(&latest, lost.as_ref())
                .map_err(CliError::Output)?;
        }
        if poll(KEY_PERIOD).map_err(CliError::Output)? {
            match read().map_err(CliError::Output)? {
                Event::Key(key) if ends(key) => return Ok(()),
                Event::Resize(..) => is_new = true,
                _ => {}
            }
        }
    }
    Ok(())
}

/// Whether the error is permanent, so that polling again is pointless.
fn is_final(error: &CliError) -> bool {
    match error {
        CliError::Client(error) => error.is_refusal(),
        _ => true,
    }
}

fn ends(key: KeyEvent) -> bool {
    let with_control = key.modifiers.contains(KeyModifiers::CONTROL);
    match key.code {
        KeyCode::Char('q') | KeyCode::Esc => true,
        KeyCode::Char('c' | 'd') => with_control,
        _ => false,
    }
}

/// Returns a flag that is set on SIGTERM or SIGHUP.
fn watch_for_signals() -> Result<Arc<AtomicBool>, CliError> {
    use tokio::signal::unix::{SignalKind, signal};
    let failed = |error| CliError::Failed(format!("cannot install signal handlers: {error}"));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(failed)?;
    let (mut terminate, mut hang_up) = {
        let _entered = runtime.enter();
        let watch = |kind| signal(kind).map_err(failed);
        (
            watch(SignalKind::terminate())?,
            watch(SignalKind::hangup())?,
        )
    };
    let told = Arc::new(AtomicBool::new(false));
    let tell = told.clone();
    std::thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! { _ = terminate.recv() => {}, _ = hang_up.recv() => {} }
        });
        tell.store(true, Ordering::Relaxed);
    });
    Ok(told)
}

struct Screen(Stdout);

impl Screen {
    fn open() -> std::io::Result<Self> {
        // A panic exits the process without running destructors, so restore the terminal in a panic
        // hook.
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            restore_terminal();
            before(panic);
        }));
        enable_raw_mode()?;
        let mut screen = Screen(stdout());
        queue!(
            screen.0,
            EnterAlternateScreen,
            DisableLineWrap,
            cursor::Hide
        )?;
        screen.0.flush()?;
        Ok(screen)
    }

    fn draw(
        &mut self,
        activity: &Activity,
        lost: Option<&(Instant, String)>,
    ) -> std::io::Result<()> {
        let (width, height) = size()?;
        let size = Size {
            width: width.into(),
            height: height.into(),
        };
        let mut lines = Vec::new();
        if let Some((since, error)) = lost {
            let seconds = since.elapsed().as_secs();
            let text = format!("no member reachable for {seconds} s: {error}");
            lines.push(fit(&vec![piece(text, Style::Bad)], size.width));
        }
        let left = Size {
            height: size.height - lines.len().min(size.height),
            ..size
        };
        lines.extend(page::lines(activity, left));
        self.paint(&lines, size.height)
    }

    /// Overwrites the screen line by line, to avoid flicker.
    fn paint(&mut self, lines: &[Line], height: usize) -> std::io::Result<()> {
        let out = &mut self.0;
        for (row, line) in lines.iter().take(height).enumerate() {
            queue!(out, cursor::MoveTo(0, row as u16))?;
            for Piece { text, style } in line {
                match style {
                    Style::Plain => {}
                    Style::Quiet => queue!(out, SetAttribute(Attribute::Dim))?,
                    Style::Strong => queue!(out, SetAttribute(Attribute::Bold))?,
                    Style::Good => queue!(out, SetForegroundColor(Color::Green))?,
                    Style::Bad => queue!(out, SetForegroundColor(Color::Red))?,
                }
                queue!(out, Print(text), SetAttribute(Attribute::Reset), ResetColor)?;
            }
            queue!(out, Clear(ClearType::UntilNewLine))?;
        }
        if lines.len() < height {
            queue!(
                out,
                cursor::MoveTo(0, lines.len() as u16),
                Clear(ClearType::FromCursorDown)
            )?;
        }
        out.flush()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        restore_terminal();
    }
}

/// Restores the terminal. Errors are ignored, because the terminal may have been closed.
fn restore_terminal() {
    let mut out = stdout();
    let _ = queue!(out, cursor::Show, EnableLineWrap, LeaveAlternateScreen);
    let _ = out.flush();
    let _ = disable_raw_mode();
}
