//! Maps the position of a syntax error from the rewritten SQL back to the client's message.

use std::iter::zip;

use kalam_link_core::diagnostics::Position;

use super::Error;

impl Error {
    /// Adds the protocol's position field. The server has parsed `parsed` in place of `original`, which follows `start`
    /// characters of the client's message.
    pub(crate) fn located(mut self, parsed: &str, original: &str, start: Option<usize>) -> Self {
        if let Some((position, start)) = self.details.position.take().zip(start)
            && let Some(offset) = original_offset(position, parsed, original)
        {
            self.details
                .fields
                .push((b'P', (start + offset + 1).to_string()));
        }
        self
    }
}

/// Returns the number of characters before the position, which is unknown between two rewritten parts.
fn original_offset(position: Position, parsed: &str, original: &str) -> Option<usize> {
    let length = |text: &str| text.chars().count();
    let index = |number: u64| usize::try_from(number).ok()?.checked_sub(1);
    let lines = parsed.split_inclusive('\n').take(index(position.line)?);
    let before = lines.map(length).sum::<usize>() + index(position.column)?;
    // SET ROLE encloses the statement.
    if let Some((prefix, _)) = parsed.split_once(original) {
        return Some(before.checked_sub(length(prefix))?.min(length(original)));
    }
    let is_same = |(a, b): (char, char)| a == b;
    if zip(parsed.chars(), original.chars())
        .take(before)
        .all(is_same)
    {
        return Some(before);
    }
    let after = length(parsed).checked_sub(before)?;
    let mut ends = zip(parsed.chars().rev(), original.chars().rev()).take(after);
    ends.all(is_same)
        .then_some(length(original).checked_sub(after)?)
}
