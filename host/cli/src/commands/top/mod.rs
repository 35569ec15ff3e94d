//! The `top` command, which shows a live view of a host or prints a single frame.

mod frame;
mod snapshot;

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use anyhow::Context as _;
use crossterm::cursor::{Hide, MoveTo, Show};
use crossterm::event::{Event, KeyCode, KeyEventKind, KeyModifiers, poll, read};
use crossterm::terminal::{
    Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode,
    enable_raw_mode, size,
};
use crossterm::{execute, queue};
use oncue_core::printable::escape_json;
use oncue_terminal::exit::Failure;

use super::Context;
use crate::args::top::{Sort, TopArgs};
use frame::{View, draw};
use snapshot::TopSnapshot;

/// The minimum refresh interval in milliseconds. Each refresh sends five requests to the host.
const MIN_INTERVAL: u64 = 200;

/// The screen height to assume when the output is not a terminal. It is large enough to list every
/// queue.
const UNBOUNDED: usize = 100_000;

/// The key legend on the last line of the screen.
const KEYS: &str =
    "(q)uit | sort: (d)epth (n)ame (o)ldest (p)ut/s (l)eft/s g(r)owth | show (e)mpty";

/// Runs `top` interactively, or prints one frame with `--once` or when stdout is not a terminal.
pub(super) fn run(context: &Context, args: &TopArgs) -> Result<(), Failure> {
    let view = View {
        sort: args.sort,
        all: args.all,
        skipped: 0,
    };
    if args.once || !io::stdout().is_terminal() {
        // Rates need two snapshots.
        let before = TopSnapshot::take(&context.client)?;
        std::thread::sleep(interval(args));
        let snapshot = TopSnapshot::take(&context.client)?;
        if context.screen.is_json() {
            return print_json(context, &snapshot, Some(&before));
        }
        let frame = draw(&snapshot, Some(&before), view, (None, UNBOUNDED), false);
        return context.screen.raw(frame.text.as_bytes());
    }
    if context.screen.is_json() {
        return lines(context, args);
    }
    // Connect before switching screens, so that a connection error is printed normally.
    let first = TopSnapshot::take(&context.client)?;
    let _taken = TerminalGuard::take()?;
    live(context, args, view, first)
}

fn interval(args: &TopArgs) -> Duration {
    Duration::from_millis(args.interval.max(MIN_INTERVAL))
}

/// Prints a snapshot as one line of JSON, even on a terminal.
fn print_json(
    context: &Context,
    snapshot: &TopSnapshot,
    before: Option<&TopSnapshot>,
) -> Result<(), Failure> {
    let json = snapshot.as_json(before).to_string();
    context.screen.line(&escape_json(&json))
}

/// Prints one line of JSON per snapshot until the process is interrupted.
fn lines(context: &Context, args: &TopArgs) -> Result<(), Failure> {
    let mut before = None;
    loop {
        let snapshot = TopSnapshot::take(&context.client)?;
        print_json(context, &snapshot, before.as_ref())?;
        context.screen.flush()?;
        before = Some(snapshot);
        std::thread::sleep(interval(args));
    }
}

fn live(
    context: &Context,
    args: &TopArgs,
    mut view: View,
    first: TopSnapshot,
) -> Result<(), Failure> {
    let colour = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let mut before: Option<TopSnapshot> = None;
    let mut now = first;
    loop {
        let known = size()
            .ok()
            .filter(|(width, height)| *width > 0 && *height > 0);
        let (width, height) = known.unwrap_or((80, 24));
        let room = (Some(width), usize::from(height).saturating_sub(1));
        let frame = draw(&now, before.as_ref(), view, room, colour);
        view.skipped = view.skipped.min(frame.queues.saturating_sub(1));
        show(&frame.text, height).context("the terminal cannot be written to")?;
        match pressed(interval(args))? {
            Pressed::End => return Ok(()),
            Pressed::Nothing => {
                let next = TopSnapshot::take(&context.client)?;
                before = Some(std::mem::replace(&mut now, next));
            }
            Pressed::Key(code) => handle_key(&mut view, code, usize::from(height) / 2),
        }
    }
}

/// Draws a frame over the previous one without clearing the screen, to avoid flicker.
fn show(text: &str, height: u16) -> io::Result<()> {
    let mut out = io::BufWriter::new(io::stdout().lock());
    queue!(out, MoveTo(0, 0))?;
    for line in text.lines().take(usize::from(height).saturating_sub(1)) {
        write!(out, "{line}")?;
        queue!(out, Clear(ClearType::UntilNewLine))?;
        write!(out, "\r\n")?;
    }
    queue!(out, Clear(ClearType::FromCursorDown))?;
    queue!(out, MoveTo(0, height.saturating_sub(1)))?;
    write!(out, "{KEYS}")?;
    queue!(out, Clear(ClearType::UntilNewLine))?;
    out.flush()
}

enum Pressed {
    Nothing,
    Key(KeyCode),
    End,
}

/// Waits up to `interval` for a key press.
fn pressed(interval: Duration) -> Result<Pressed, Failure> {
    const FAILED: &str = "the terminal cannot be read";
    if !poll(interval).context(FAILED)? {
        return Ok(Pressed::Nothing);
    }
    let Event::Key(key) = read().context(FAILED)? else {
        return Ok(Pressed::Key(KeyCode::Null));
    };
    let control = key.modifiers.contains(KeyModifiers::CONTROL);
    Ok(match key.code {
        _ if key.kind == KeyEventKind::Release => Pressed::Key(KeyCode::Null),
        KeyCode::Char('q') | KeyCode::Esc => Pressed::End,
        KeyCode::Char('c' | 'd') if control => Pressed::End,
        code => Pressed::Key(code),
    })
}

fn handle_key(view: &mut View, code: KeyCode, page: usize) {
    match code {
        KeyCode::Char('d') => view.sort = Sort::Depth,
        KeyCode::Char('n') => view.sort = Sort::Name,
        KeyCode::Char('r') => view.sort = Sort::Rate,
        KeyCode::Char('p') => view.sort = Sort::Put,
        KeyCode::Char('l') => view.sort = Sort::Left,
        KeyCode::Char('o') => view.sort = Sort::Oldest,
        KeyCode::Char('e') => view.all = !view.all,
        KeyCode::Down | KeyCode::Char('j') => view.skipped += 1,
        KeyCode::Up | KeyCode::Char('k') => view.skipped = view.skipped.saturating_sub(1),
        KeyCode::PageDown => view.skipped += page,
        KeyCode::PageUp => view.skipped = view.skipped.saturating_sub(page),
        KeyCode::Home => view.skipped = 0,
        _ => {}
    }
}

/// Keeps the terminal in raw mode on the alternate screen, and restores it when dropped.
struct TerminalGuard;

impl TerminalGuard {
    fn take() -> Result<Self, Failure> {
        let taken = Self;
        enable_raw_mode()
            .and_then(|()| execute!(io::stdout(), EnterAlternateScreen, Hide))
            .context("the terminal cannot be switched to full-screen mode")?;
        Ok(taken)
    }
}

impl Drop for TerminalGuard {
    fn drop(&mut self) {
        // Ignore errors, because the terminal may already be gone.
        let _ = execute!(io::stdout(), Show, LeaveAlternateScreen);
        let _ = disable_raw_mode();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_change_the_view() {
        let mut view = View {
            sort: Sort::Depth,
            all: false,
            skipped: 0,
        };
        handle_key(&mut view, KeyCode::Char('o'), 10);
        handle_key(&mut view, KeyCode::Char('e'), 10);
        handle_key(&mut view, KeyCode::PageDown, 10);
        handle_key(&mut view, KeyCode::Up, 10);
        assert_eq!((view.sort, view.all, view.skipped), (Sort::Oldest, true, 9));
        handle_key(&mut view, KeyCode::Home, 10);
        handle_key(&mut view, KeyCode::Up, 10);
        assert_eq!(view.skipped, 0);
    }
}
