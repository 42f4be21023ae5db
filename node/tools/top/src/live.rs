//! The live view: the health and the usage on the alternate screen of a terminal, until the user quits.

use std::io;
use std::time::Duration;

use anyhow::{Context as _, Result};
use connect::Session;
use crossterm::cursor::{Hide, MoveTo, Show};
use crossterm::event::{self, Event, KeyCode, KeyModifiers};
use crossterm::execute;
use crossterm::style::Print;
use crossterm::terminal::{self, Clear, ClearType};
use futures::StreamExt as _;
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};
use usage::Order;

use crate::health::{HealthHistory, unix_ms};
use crate::members::{Observed, observe};
use crate::{Flags, health_text, text};

const REFRESH: Duration = Duration::from_secs(2);

/// Restores the terminal when it is dropped.
struct Screen;

impl Screen {
    fn enter() -> io::Result<Self> {
        terminal::enable_raw_mode()?;
        let screen = Self;
        let alternate = terminal::EnterAlternateScreen;
        execute!(io::stdout(), alternate, terminal::DisableLineWrap, Hide)?;
        Ok(screen)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // The terminal may be gone.
        let main = terminal::LeaveAlternateScreen;
        let _ = execute!(io::stdout(), Show, terminal::EnableLineWrap, main);
        let _ = terminal::disable_raw_mode();
    }
}

/// Whether the output is a terminal that this process may control. A background job would be stopped.
pub(crate) fn has_terminal() -> bool {
    rustix::termios::tcgetpgrp(io::stdout()) == Ok(rustix::process::getpgrp())
}

pub(crate) async fn show(session: &Session, flags: &Flags, first: Observed) -> Result<()> {
    let mut signals = Vec::new();
    for kind in [SignalKind::terminate, SignalKind::interrupt, SignalKind::hangup, SignalKind::quit]
    {
        let mut signal = signal(kind())?;
        signals.push(Box::pin(async move { signal.recv().await }));
    }
    let mut signalled = futures::future::select_all(signals);
    let _screen = Screen::enter().context("cannot use the terminal; add --once")?;
    let (sender, mut events) = tokio::sync::mpsc::channel(1);
    std::thread::spawn(move || {
        while event::read().is_ok_and(|event| sender.blocking_send(event).is_ok()) {}
    });
    let updates = futures::stream::repeat(()).then(|()| async {
        tokio::time::sleep(REFRESH).await;
        observe(session, flags.window).await
    });
    let mut updates = std::pin::pin!(updates);
    // Separate, since the usage is late or missing during an outage.
    let healths = futures::stream::unfold(HealthHistory::default(), async |mut health| {
        if !health.report().is_null() {
            tokio::time::sleep(REFRESH).await;
        }
        health.refresh(session).await;
        Some((health.to_json(), health))
    });
    let mut healths = std::pin::pin!(healths);
    let mut latest = Ok(first);
    let mut health = Value::Null;
    let mut order = flags.sort;
    loop {
        if let Ok(observed) = &mut latest {
            observed.sort(order);
        }
        let size = terminal::size().ok().filter(|size| size.0 > 0 && size.1 > 0);
        let (width, height) = size.unwrap_or((80, 24));
        let page = page(&latest, &health, order, flags.rows, width.into(), height.into());
        let clear = Clear(ClearType::FromCursorDown);
        execute!(io::stdout(), MoveTo(0, 0), clear, Print(page))?;
        tokio::select! {
            Some(update) = updates.next() => latest = update,
            Some(update) = healths.next() => health = update,
            event = events.recv() => match event.filter(|event| !quits(event)) {
                Some(event) => order = chosen_order(&event).unwrap_or(order),
                None => return Ok(()),
            },
            _ = &mut signalled => return Ok(()),
        }
    }
}

fn quits(event: &Event) -> bool {
    event.as_key_event().is_some_and(|key| match key.code {
        KeyCode::Char('c' | 'd') => key.modifiers == KeyModifiers::CONTROL,
        code => matches!(code, KeyCode::Char('q') | KeyCode::Esc),
    })
}

/// The key of an order is its first letter.
fn chosen_order(event: &Event) -> Option<Order> {
    let letter = event.as_key_event()?.code.as_char()?;
    Order::ALL.into_iter().find(|order| order.name().starts_with(letter))
}

/// The text for a screen of this size, with as many of the rows as fit.
fn page(
    latest: &Result<Observed>,
    health: &Value,
    order: Order,
    rows: usize,
    width: usize,
    height: usize,
) -> String {
    let room = height.saturating_sub(1);
    let lines = |rows| {
        let usage = match latest {
            Ok(observed) => text::render(observed, rows, true),
            Err(error) => format!("{error:#}"),
        };
        wrap(&(health_text::render(health, unix_ms(), rows, true) + &usage), width)
    };
    let all = (1..=rows.min(room)).map(lines);
    let fitting = all.take_while(|lines| lines.len() <= room).last();
    let mut lines = fitting.unwrap_or_else(|| lines(1));
    lines.truncate(room);
    lines.push(format!(
        "q quits; r, b, t sort the load (by {}); --once has more tables",
        order.name()
    ));
    lines.join("\r\n")
}

fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    for line in text.lines() {
        let characters: Vec<char> = line.chars().collect();
        lines.extend(characters.chunks(width).map(String::from_iter));
        lines.extend(line.is_empty().then(String::new));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_screen_has_fewer_rows_and_still_the_last_line() {
        let mut scan = usage::Scan::default();
        for number in 0..30 {
            scan.add(format!("/{number}/k").as_bytes(), number, true);
        }
        let mut observed = Observed::default();
        observed.report.space = Some(scan.finish(1, true));
        let error = client::Error::Broken("down".to_owned());
        observed.missing.push(connect::Failure::new("m2", &error));
        let observed = Ok(observed);
        let page = |height| page(&observed, &Value::Null, Order::Bytes, 20, 80, height);
        for (height, rows) in [(100, 20), (12, 7), (6, 1)] {
            let page = page(height);
            assert_eq!(page.matches("  /").count(), rows, "{page}");
            assert!(page.lines().count() <= height && page.contains("not included: m2"));
        }
        assert_eq!(page(1), "q quits; r, b, t sort the load (by bytes); --once has more tables");
        assert_eq!(wrap("abcde\n\nf", 3), ["abc", "de", "", "f"]);
    }
}
