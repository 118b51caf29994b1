//! `\consume`: prints a topic's messages as a member of a consumer group, until Ctrl-C.

use std::num::NonZeroU16;

use kalam_link::{ChangeType, Event, Json, json};
use nu_ansi_term::Style as Ansi;

use crate::error::Error;
use crate::output::{Format, Style, escape_for_terminal, pluralize};
use crate::shell::{Messages, Pager, Shell};

/// Prints each message and then acknowledges it. Ctrl-C returns to the prompt, or aborts a script.
///
/// # Errors
///
/// Server, network and output errors, and [`Error::Interrupted`].
pub async fn consume(shell: &mut Shell, topic: &str, group: &str) -> Result<(), Error> {
    let mut consumer = shell.client.consume(topic, group);
    if let Some(namespace) = &shell.namespace {
        consumer = consumer.namespace(namespace);
    }
    if shell.messages == Messages::Shown {
        shell.print_message(&format!(
            "-- consuming as group {group}; press Ctrl-C to stop"
        ));
    }
    let interrupts = shell.interrupts.clone();
    let output_failed = tokio::sync::Notify::new();
    let stop = async {
        let failed = async {
            output_failed.notified().await;
            Ok(())
        };
        let _ = interrupts.interruptible(failed).await;
    };
    let (mut printed, mut end) = (0, Error::Interrupted);
    let print = |event: Event| {
        let line = line(&shell.style, &event);
        let written = shell.sink.write(line.as_bytes(), Pager::Off);
        let outcome = written.and_then(|()| shell.sink.flush());
        printed += u64::from(outcome.is_ok());
        std::future::ready(outcome.map_err(|error| {
            end = error;
            output_failed.notify_one();
            "the message was not written"
        }))
    };
    let consumer = consumer.concurrency(NonZeroU16::MIN);
    consumer.run_until(stop, print).await?;
    if matches!(end, Error::Interrupted) && shell.is_prompt() {
        // Start a new line, because the terminal has echoed ^C.
        shell.print_message(&format!("\n-- {}", pluralize(printed, "message")));
        return Ok(());
    }
    Err(end)
}

/// Formats a message as text, or as a JSON object in the machine-readable formats.
fn line(style: &Style, event: &Event) -> String {
    let op = match event.op {
        ChangeType::Insert => "insert",
        ChangeType::Update => "update",
        ChangeType::Delete => "delete",
    };
    let (partition, offset, user) = (event.partition, event.offset, event.user.as_str());
    let row = Json::Object(event.row.clone());
    if matches!(
        style.format,
        Format::Table | Format::Expanded | Format::Auto | Format::Unaligned | Format::Markdown
    ) {
        let position = format!("{partition}:{offset}");
        let position = style.colors.apply(Ansi::new().dimmed(), &position);
        let rest = format!("{op} {} by {user}  {row}", event.table);
        return format!("{position}  {}\n", escape_for_terminal(&rest));
    }
    let object = json!({
        "partition_id": partition,
        "offset": offset,
        "timestamp_ms": event.timestamp_ms,
        "user": user,
        "op": op,
        "table_id": event.table,
        "row": row,
    });
    format!("{object}\n")
}
