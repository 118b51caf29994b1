//! `\live`: a full-screen view of a live query that highlights changed rows.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::StreamExt as _;
use kalam_link::{Field, Json, LiveSnapshot, LiveStatus, Row};
use nu_ansi_term::{Color, Style as Ansi};
use tokio::signal::unix::{SignalKind, signal};
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

use crate::error::Error;
use crate::output::{self, ColorMode, Format, Header, Rows, Style};
use crate::shell::live::qualified;
use crate::shell::{self, Shell};

// Escape sequences that enter and leave the alternate screen, hiding and showing the cursor.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";
const HOME: &str = "\x1b[H";
const CLEAR_LINE: &str = "\x1b[K";
const CLEAR_BELOW: &str = "\x1b[J";

/// Number of lines that are not rows: the title, the header, the header's rule and one spare line.
const FRAME_LINES: usize = 4;

/// Shows the rows until Ctrl-C.
///
/// # Errors
///
/// [`Error::NoTerminal`], and server and network errors.
pub async fn screen(shell: &mut Shell, sql: &str) -> Result<(), Error> {
    if shell::terminal_size().is_none() {
        return Err(Error::NoTerminal { name: "live" });
    }
    let sql = qualified(sql.trim().trim_end_matches(';'), shell)?;
    let params = shell.params_of(&sql).unwrap_or_default();
    let mut live = shell.client.live(&sql, &params).await?;
    let mut resized = signal(SignalKind::window_change()).map_err(Error::Terminal)?;
    let mut view = View::new(sql, shell.style.clone());
    let terminal = AlternateScreen::enter()?;
    let outcome = loop {
        view.draw(&live.schema())?;
        let turn = async {
            tokio::select! {
                snapshot = live.next() => Ok(Some(snapshot)),
                _ = resized.recv() => Ok(None),
            }
        };
        match shell.interrupts.interruptible(turn).await {
            Ok(None) => {}
            Ok(Some(Some(Ok(snapshot)))) => view.update(snapshot),
            Ok(Some(Some(Err(error)))) => break Err(error.into()),
            Ok(Some(None)) => break Ok(()),
            Err(Error::Interrupted) if shell.is_prompt() => break Ok(()),
            Err(error) => break Err(error),
        }
    };
    drop(terminal);
    view.leave(&live.schema())?;
    outcome
}

/// Whether the alternate screen is active.
static ENTERED: AtomicBool = AtomicBool::new(false);

/// A guard that leaves the alternate screen on drop.
struct AlternateScreen;

impl AlternateScreen {
    fn enter() -> Result<Self, Error> {
        ENTERED.store(true, Ordering::Relaxed);
        write_out(ENTER.as_bytes())?;
        Ok(Self)
    }
}

impl Drop for AlternateScreen {
    fn drop(&mut self) {
        leave_screen();
    }
}

/// Leaves the alternate screen if it is active. Leaving it twice would move the cursor.
pub fn leave_screen() {
    if ENTERED.swap(false, Ordering::Relaxed) {
        let _ = write_out(LEAVE.as_bytes());
    }
}

/// The rows and the scroll position of the view.
struct View {
    sql: String,
    style: Style,
    rows: Vec<Arc<Row>>,
    status: LiveStatus,
    /// Indexes of the rows that are new or changed since the previous snapshot.
    changed: BTreeSet<usize>,
    updates: u64,
    /// Index of the first row on the screen.
    top: usize,
}

impl View {
    fn new(sql: String, style: Style) -> Self {
        Self {
            sql,
            style: Style {
                format: Format::Table,
                header: Header::Shown,
                ..style
            },
            rows: Vec::new(),
            status: LiveStatus::Loading,
            changed: BTreeSet::new(),
            updates: 0,
            top: 0,
        }
    }

    fn update(&mut self, snapshot: LiveSnapshot) {
        let before = BTreeSet::from_iter(self.rows.iter().map(Arc::as_ptr));
        // An unchanged row keeps its allocation, so comparing pointers is enough.
        let changed = |row: &Arc<Row>| !before.contains(&Arc::as_ptr(row));
        self.changed = match self.updates {
            0 => BTreeSet::new(),
            _ => {
                let rows = snapshot.rows.iter().enumerate();
                rows.filter(|(_, row)| changed(row))
                    .map(|(index, _)| index)
                    .collect()
            }
        };
        self.rows = snapshot.rows;
        self.status = snapshot.status;
        self.updates += 1;
    }

    /// Redraws by overwriting each line, which avoids flicker.
    fn draw(&mut self, schema: &[Field]) -> Result<(), Error> {
        let Some((columns, lines)) = shell::terminal_size() else {
            return Ok(());
        };
        let height = lines.saturating_sub(FRAME_LINES).max(1);
        self.top = scrolled(self.top, height, self.rows.len(), &self.changed);
        let shown = self.top..self.rows.len().min(self.top + height);
        let text = self.table(schema, shown.clone())?;
        let mut out = String::from(HOME);
        push_line(
            &mut out,
            &self.title(&shown),
            columns,
            self.style.colors,
            Some(Ansi::new().reverse()),
        );
        for (index, line) in text.lines().enumerate() {
            let marked = index >= 2 && self.changed.contains(&(shown.start + index - 2));
            let style = marked.then(|| Ansi::new().fg(Color::Black).on(Color::Yellow));
            push_line(&mut out, line, columns, self.style.colors, style);
        }
        out.push_str(CLEAR_BELOW);
        write_out(out.as_bytes())
    }

    fn title(&self, shown: &Range<usize>) -> String {
        let status = match self.status {
            LiveStatus::Loading => "loading",
            LiveStatus::Live => "live",
            LiveStatus::CatchingUp => "catching up",
            LiveStatus::Offline => "offline",
            LiveStatus::Failed => "failed",
        };
        let total = self.rows.len();
        let count = if shown.len() < total {
            format!("rows {} to {} of {total}", shown.start + 1, shown.end)
        } else {
            output::pluralize(total as u64, "row")
        };
        format!(
            "{status}, {count} │ {} │ Ctrl-C to stop",
            self.sql.split_whitespace().collect::<Vec<_>>().join(" ")
        )
    }

    /// Renders the rows with exactly one line each, which highlighting and scrolling rely on.
    fn table(&self, schema: &[Field], shown: Range<usize>) -> Result<String, Error> {
        let rows: Vec<Vec<Json>> = self.rows[shown]
            .iter()
            .map(|row| cells(row, schema))
            .collect();
        let rows = rows.as_slice();
        let text =
            output::render(Rows { schema, rows }, &self.style, None).map_err(Error::Output)?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    /// Prints the final rows on the normal screen.
    fn leave(&self, schema: &[Field]) -> Result<(), Error> {
        let lines = shell::terminal_size().map_or(0, |(_, lines)| lines);
        let end = self.rows.len().min(self.top + lines);
        let text = self.table(schema, self.top.min(end)..end)?;
        write_out(text.as_bytes())
    }
}

/// Returns the index of the first visible row. The view scrolls from `top` just far enough to show the changed rows, or
/// the last of them if they do not all fit.
fn scrolled(top: usize, height: usize, total: usize, changed: &BTreeSet<usize>) -> usize {
    let top = match (changed.first(), changed.last()) {
        (_, Some(last)) if *last >= top + height => last + 1 - height,
        (Some(first), Some(last)) if *first < top => {
            (*first).max((last + 1).saturating_sub(height))
        }
        _ => top,
    };
    top.min(total.saturating_sub(height))
}

fn cells(row: &Row, schema: &[Field]) -> Vec<Json> {
    let mut row = row.cells();
    let cell = |field: &Field| match row.remove(&field.name) {
        Some(Json::String(text)) => Json::String(text.replace('\n', "⏎")),
        Some(cell) => cell,
        None => Json::Null,
    };
    schema.iter().map(cell).collect()
}

/// Appends a line, truncated to the screen's width.
fn push_line(out: &mut String, line: &str, columns: usize, colors: ColorMode, style: Option<Ansi>) {
    let mut truncated = String::new();
    let mut width = 0;
    for c in line.chars() {
        width += c.width().unwrap_or(0);
        if width > columns {
            break;
        }
        truncated.push(c);
    }
    match style {
        // Highlight the full width, which is easier to see than the text alone.
        Some(style) => {
            truncated.push_str(&" ".repeat(columns.saturating_sub(truncated.width())));
            let plain = if colors == ColorMode::Plain {
                Ansi::new().reverse()
            } else {
                style
            };
            out.push_str(&plain.paint(truncated).to_string());
        }
        None => out.push_str(&truncated),
    }
    out.push_str(CLEAR_LINE);
    out.push_str("\r\n");
}

fn write_out(bytes: &[u8]) -> Result<(), Error> {
    output::print(bytes).map_err(Error::Output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn view_scrolls_to_the_changed_rows() {
        let check = |top, total, changed: &[usize], expected| {
            let changed = changed.iter().copied().collect();
            assert_eq!(scrolled(top, 10, total, &changed), expected, "{changed:?}");
        };
        check(0, 5, &[4], 0);
        check(0, 30, &[], 0);
        check(0, 30, &[9], 0);
        check(0, 30, &[29], 20);
        check(20, 30, &[25], 20);
        check(20, 30, &[3], 3);
        check(20, 30, &[3, 22], 13);
        check(20, 30, &[0, 15], 6);
        check(20, 12, &[], 2);
    }
}
