//! Prints a subscription's events, one per line, until Ctrl-C.

use std::borrow::Cow;
use std::io::{self, Write as _};

use futures::StreamExt as _;
use kalam_link::core::message::ChangeReason;
use kalam_link::{
    Change, ChangeType, DataType, Field, Json, Load, Row, RowObject, SubscribeOptions,
    Subscription, SubscriptionEvent,
};
use nu_ansi_term::{Color, Style as Ansi};

use crate::error::Error;
use crate::output::{Format, Style, display_text, pluralize, readable};
use crate::shell::live::qualified;
use crate::shell::{Messages, Pager, Shell};

/// The system column that holds a row's sequence number.
const SEQ: &str = "_seq";

/// The column with which the server numbers equal rows of a result.
const ROW_NUMBER: &str = "_row";

/// Runs a SUBSCRIBE TO statement and prints its events. Ctrl-C returns to the prompt, or aborts a script.
///
/// # Errors
///
/// Server, network and output errors, and [`Error::Interrupted`].
pub async fn follow(shell: &mut Shell, sql: &str) -> Result<(), Error> {
    let sql = qualified(sql, shell)?;
    let params = shell.params_of(&sql).unwrap_or_default();
    // Only the statement returns notices. The subscription reports the same errors.
    if shell.is_prompt() {
        let checking = async { Ok(shell.client.query(&*sql, &params).await) };
        if let Ok(mut response) = shell.interrupts.interruptible(checking).await?
            && let Some(notice) = response.results.pop().and_then(|result| result.message)
        {
            shell.print_message(&notice);
        }
    }
    let options = SubscribeOptions::default();
    let mut events = shell.client.subscribe(sql, &params, options).await?;
    let mut printer = Printer::default();
    let outcome = loop {
        let next = async { Ok(events.next().await) };
        let event = match shell.interrupts.interruptible(next).await {
            Ok(Some(Ok(event))) => event,
            Ok(Some(Err(error))) => break Err(error.into()),
            Ok(None) => break Ok(()),
            Err(error) => break Err(error),
        };
        printer.print(shell, event)?;
    };
    Subscription::close(events);
    match outcome {
        Err(Error::Interrupted) if shell.is_prompt() => {
            // Start a new line, because the terminal has echoed ^C.
            shell.print_message(&format!("\n-- {}", pluralize(printer.changes, "change")));
            Ok(())
        }
        other => other,
    }
}

/// Prints events and counts them.
#[derive(Debug, Default)]
struct Printer {
    schema: Vec<Field>,
    rows: u64,
    changes: u64,
    is_offline: bool,
}

impl Printer {
    fn print(&mut self, shell: &mut Shell, event: SubscriptionEvent) -> Result<(), Error> {
        match event {
            SubscriptionEvent::Acknowledged { ack, load } => {
                self.schema = ack.schema;
                let was_offline = std::mem::take(&mut self.is_offline);
                if load == Load::Resumed {
                    note(shell, "reconnected; missed changes follow");
                } else if was_offline {
                    self.rows = 0;
                    note(shell, "reconnected; discard the rows printed so far");
                }
            }
            SubscriptionEvent::Batch { rows, .. } => {
                for row in &rows {
                    self.rows += 1;
                    self.line(shell, EventKind::Row, &row.cells(), None)?;
                }
            }
            SubscriptionEvent::Live => {
                note(
                    shell,
                    &format!(
                        "live after {}; press Ctrl-C to stop",
                        pluralize(self.rows, "row")
                    ),
                );
            }
            SubscriptionEvent::Change(change) => {
                self.changes += 1;
                self.change(shell, &change)?;
            }
            SubscriptionEvent::Resync { reason } => {
                (self.rows, self.is_offline) = (0, false);
                note(
                    shell,
                    &format!("resync ({reason:?}): discard the rows printed so far"),
                );
            }
            SubscriptionEvent::Offline => {
                self.is_offline = true;
                note(shell, "connection lost; reconnecting");
            }
            SubscriptionEvent::RowsChanged
            | SubscriptionEvent::Suspended(_)
            | SubscriptionEvent::Ended(_) => {}
        }
        Ok(())
    }

    fn change(&self, shell: &mut Shell, change: &Change) -> Result<(), Error> {
        let first = |rows: &Option<Vec<Row>>| Some(rows.as_ref()?.first()?.cells());
        let (new, old) = (first(&change.rows), first(&change.old_values));
        let kind = match (change.change_type, change.reason) {
            (
                ChangeType::Insert,
                Some(ChangeReason::EnteredFilter | ChangeReason::EnteredWindow),
            ) => EventKind::Entered,
            (ChangeType::Insert, _) => EventKind::Insert,
            (ChangeType::Update, _) => EventKind::Update,
            (ChangeType::Delete, Some(ChangeReason::LeftFilter | ChangeReason::LeftWindow)) => {
                EventKind::Left
            }
            (ChangeType::Delete, _) => EventKind::Delete,
        };
        let empty = RowObject::default();
        self.line(
            shell,
            kind,
            new.as_ref().or(old.as_ref()).unwrap_or(&empty),
            old.as_ref().filter(|_| kind == EventKind::Update),
        )
    }

    /// Prints one event: as text, or as a JSON object with `kind` and `row` in the machine-readable formats.
    fn line(
        &self,
        shell: &mut Shell,
        kind: EventKind,
        row: &RowObject,
        old: Option<&RowObject>,
    ) -> Result<(), Error> {
        let mut line = Vec::new();
        if matches!(
            shell.style.format,
            Format::Table | Format::Expanded | Format::Auto | Format::Unaligned | Format::Markdown
        ) {
            self.write_text(&shell.style, kind, row, old, &mut line)
                .map_err(Error::Output)?;
        } else {
            write_object(kind, row, old, &mut line).map_err(Error::Output)?;
        }
        line.push(b'\n');
        shell.sink.write(&line, Pager::Off)?;
        shell.sink.flush()
    }

    fn write_text(
        &self,
        style: &Style,
        kind: EventKind,
        row: &RowObject,
        old: Option<&RowObject>,
        out: &mut Vec<u8>,
    ) -> io::Result<()> {
        let time = chrono::Local::now().format("%H:%M:%S%.3f");
        let word = style
            .colors
            .apply(kind.style(), &format!("{:<7}", kind.label()));
        write!(out, "{time}  {word}")?;
        for (name, field, cell) in self.cells(row) {
            let text = |cell: &Json| {
                let data_type = field.map_or(DataType::Text, |field| field.data_type);
                let cell = field.map_or(Cow::Borrowed(cell), |field| readable(cell, field));
                display_text(&cell, &data_type, &style.null).replace('\n', "⏎")
            };
            write!(
                out,
                " {}",
                style
                    .colors
                    .apply(Ansi::new().dimmed(), &format!("{name}="))
            )?;
            if let Some(before) = old
                .and_then(|old| old.get(name))
                .filter(|before| *before != cell)
            {
                write!(out, "{} → ", text(before))?;
            }
            out.write_all(text(cell).as_bytes())?;
        }
        Ok(())
    }

    /// Returns the selected columns in order, followed by the key columns that the server added.
    fn cells<'a>(
        &'a self,
        row: &'a RowObject,
    ) -> impl Iterator<Item = (&'a String, Option<&'a Field>, &'a Json)> {
        let selected = self.schema.iter().filter_map(|field| {
            let cell = row.get(&field.name)?;
            Some((&field.name, Some(field), cell))
        });
        let is_selected = |name: &str| self.schema.iter().any(|field| field.name == name);
        let others = row
            .iter()
            .filter(move |(name, _)| !is_selected(name) && *name != SEQ && *name != ROW_NUMBER)
            .map(|(name, cell)| (name, None, cell));
        selected.chain(others)
    }
}

fn write_object(
    kind: EventKind,
    row: &RowObject,
    old: Option<&RowObject>,
    out: &mut Vec<u8>,
) -> io::Result<()> {
    write!(out, "{{\"kind\":\"{}\",\"row\":", kind.label())?;
    serde_json::to_writer(&mut *out, row)?;
    if let Some(old) = old {
        out.extend_from_slice(b",\"old\":");
        serde_json::to_writer(&mut *out, old)?;
    }
    out.push(b'}');
    Ok(())
}

fn note(shell: &Shell, text: &str) {
    if shell.messages == Messages::Shown {
        shell.print_message(&format!("-- {text}"));
    }
}

/// The kind of event that a line shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EventKind {
    /// A row of the initial snapshot.
    Row,
    Insert,
    Update,
    Delete,
    /// A row that now matches the filter or is within the limit, because it or another row changed.
    Entered,
    Left,
}

impl EventKind {
    fn label(self) -> &'static str {
        match self {
            Self::Row => "row",
            Self::Insert => "insert",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::Entered => "enter",
            Self::Left => "leave",
        }
    }

    fn style(self) -> Ansi {
        match self {
            Self::Row => Ansi::new().dimmed(),
            Self::Insert | Self::Entered => Ansi::new().fg(Color::Green),
            Self::Update => Ansi::new().fg(Color::Yellow),
            Self::Delete | Self::Left => Ansi::new().fg(Color::Red),
        }
    }
}
