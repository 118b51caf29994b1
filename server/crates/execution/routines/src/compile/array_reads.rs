//! Finds the expressions that need only one element or the length of an array variable.

use std::ops::Range;

use super::Compiler;
use super::column_scopes::Reference;
use super::cursor::Cursor;
use crate::fragment::{ArrayRead, FragmentKind, SELECT};

/// The number of subscripts inside a subscript. Each level of nesting doubles the work of compiling them.
const INNER_SUBSCRIPTS_MAX: usize = 2;

impl Compiler<'_> {
    /// Returns the read around the variable between `start` and the cursor. `later` has the references after the variable.
    pub(super) fn array_read(
        &mut self,
        start: usize,
        later: &[Reference],
        kind: FragmentKind,
        cursor: &mut Cursor<'_>,
    ) -> Option<(Range<usize>, ArrayRead)> {
        let end = cursor.at;
        for (before, after) in [("cardinality (", ")"), ("array_length (", ", 1 )")] {
            // In a statement, the call can give its name to a result column.
            if kind != FragmentKind::Statement
                && cursor.has(start.wrapping_sub(2), before)
                && !cursor.has(start.wrapping_sub(3), ".")
                && cursor.is(after)
            {
                let pieces = start - 2..end + after.split(' ').count();
                return Some((cursor.bytes(pieces), ArrayRead::Length));
            }
        }
        if !cursor.eat("[") {
            return None;
        }
        let text = cursor.until(&["]"]);
        let close = std::mem::replace(&mut cursor.at, end);
        let is_inside = |one: &&Reference| cursor.index_at(one.location) < Some(close);
        let inner = cursor.pieces[end + 1..close]
            .iter()
            .filter(|piece| **piece == "[");
        if !cursor.has(close, "]")
            || matches!(cursor.piece(close + 1), "[" | ".")
            || inner.count() > INNER_SUBSCRIPTS_MAX
            || !later
                .iter()
                .take_while(is_inside)
                .all(|one| self.is_variable(one))
        {
            return None;
        }
        // A slice is not an expression, and fails here.
        let text = format!("{SELECT}({})", text.ok()?);
        let subscript = self.fragment(text, FragmentKind::Expression).ok()?;
        (!subscript.is_volatile).then(|| {
            let read = ArrayRead::Element(Box::new(subscript));
            (cursor.bytes(start..close + 1), read)
        })
    }
}
