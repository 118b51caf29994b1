//! A cursor over the words and symbols of a body. It only finds the extent of SQL, which `kalam-sql` then parses.

use std::ops::Range;

use kalam_query_runtime::Error;
use kalam_sql::code_pieces;

/// A position among the lexical pieces of a text. Each digit and each operator character is a piece.
pub(super) struct Cursor<'a> {
    pub text: &'a str,
    pub pieces: Vec<&'a str>,
    starts: Vec<usize>,
    /// The 1-based line and column of each piece.
    locations: Vec<(u64, u64)>,
    pub at: usize,
}

impl<'a> Cursor<'a> {
    pub fn new(text: &'a str) -> Self {
        let (starts, pieces) = code_pieces(text);
        let (mut location, mut counted) = ((1, 1), 0);
        let locations = Vec::from_iter(starts.iter().map(|&start| {
            for c in text[std::mem::replace(&mut counted, start)..start].chars() {
                location = if c == '\n' {
                    (location.0 + 1, 1)
                } else {
                    (location.0, location.1 + 1)
                };
            }
            location
        }));
        Self {
            text,
            pieces,
            starts,
            locations,
            at: 0,
        }
    }

    /// Returns the index of the parenthesis that closes the one at `open`.
    pub fn closing(&self, open: usize) -> Option<usize> {
        let mut depth = 0;
        (open..self.pieces.len()).find(|index| {
            depth +=
                isize::from(self.piece(*index) == "(") - isize::from(self.piece(*index) == ")");
            depth == 0
        })
    }

    pub fn is_at_end(&self) -> bool {
        self.at >= self.pieces.len()
    }

    /// Returns a piece, or an empty string beyond the end.
    pub fn piece(&self, index: usize) -> &'a str {
        self.pieces.get(index).copied().unwrap_or_default()
    }

    pub fn line(&self) -> u64 {
        self.locations
            .get(self.at)
            .or(self.locations.last())
            .map_or(1, |location| location.0)
    }

    /// Returns the index of the piece that begins at a line and a column.
    pub fn index_at(&self, location: (u64, u64)) -> Option<usize> {
        self.locations.binary_search(&location).ok()
    }

    /// Returns the bytes of a non-empty range of pieces.
    pub fn bytes(&self, pieces: Range<usize>) -> Range<usize> {
        self.starts[pieces.start]..self.starts[pieces.end - 1] + self.pieces[pieces.end - 1].len()
    }

    /// Returns whether the space-separated `pieces` begin at `index`, ignoring case.
    pub fn has(&self, index: usize, pieces: &str) -> bool {
        pieces.split(' ').enumerate().all(|(offset, piece)| {
            self.piece(index.saturating_add(offset))
                .eq_ignore_ascii_case(piece)
        })
    }

    pub fn contains(&self, pieces: &str) -> bool {
        (0..self.pieces.len()).any(|index| self.has(index, pieces))
    }

    pub fn is(&self, pieces: &str) -> bool {
        self.has(self.at, pieces)
    }

    pub fn is_any(&self, choices: &[&str]) -> bool {
        choices.iter().any(|pieces| self.is(pieces))
    }

    pub fn eat(&mut self, pieces: &str) -> bool {
        let is_next = self.is(pieces);
        if is_next {
            self.at += pieces.split(' ').count();
        }
        is_next
    }

    /// Consumes `:=` or `=`.
    pub fn eat_assignment(&mut self) -> bool {
        self.eat(": =") || self.eat("=")
    }

    pub fn expect(&mut self, pieces: &str) -> Result<(), Error> {
        self.eat(pieces)
            .then_some(())
            .ok_or_else(|| self.expected(&format!("`{pieces}`")))
    }

    pub fn expected(&self, what: &str) -> Error {
        let found = match self.piece(self.at) {
            "" => "the end of the body".to_owned(),
            piece if piece.ends_with(['\'', '$']) => "a string".to_owned(),
            piece => format!("`{piece:.64}`"),
        };
        self.error(format!("expected {what}, found {found}"))
    }

    /// Returns a syntax error in the line of the next piece.
    pub fn error(&self, message: impl Into<String>) -> Error {
        let (message, line) = (message.into(), self.line());
        kalam_sql::Error::Syntax {
            message,
            line,
            column: 1,
        }
        .into()
    }

    /// Returns the case-folded identifier or the `$n` at `index`.
    pub fn name_at(&self, index: usize) -> Option<String> {
        let piece = self.piece(index);
        if let Some(quoted) = piece.strip_prefix('"') {
            return quoted
                .strip_suffix('"')
                .filter(|name| !name.is_empty())
                .map(str::to_owned);
        }
        let is_name = piece.starts_with(|c: char| c.is_alphabetic() || c == '_' || c == '$')
            && !piece.ends_with(['\'', '$']);
        is_name.then(|| piece.to_ascii_lowercase())
    }

    pub fn name(&mut self) -> Result<String, Error> {
        let name = self
            .name_at(self.at)
            .ok_or_else(|| self.expected("a name"))?;
        self.at += 1;
        Ok(name)
    }

    /// Consumes names that are separated by dots.
    pub fn path(&mut self) -> Result<Vec<String>, Error> {
        let mut parts = vec![self.name()?];
        while self.eat(".") {
            parts.push(self.name()?);
        }
        Ok(parts)
    }

    /// Consumes a string literal, if one is next.
    pub fn string(&mut self) -> Option<String> {
        let literal = kalam_sql::parse_expr(self.piece(self.at)).ok()?;
        let text = kalam_sql::functions::syntax::string_literal(&literal)?;
        self.at += 1;
        Some(text.to_owned())
    }

    /// Consumes the text before a semicolon, or before one of `ends` that is outside brackets and CASE.
    pub fn until(&mut self, ends: &[&str]) -> Result<&'a str, Error> {
        let (start, mut depth) = (self.at, 0_usize);
        while !self.is_at_end() && !self.is(";") {
            let is_field = self.at > start
                && self.piece(self.at - 1) == "."
                && self.name_at(self.at).is_some();
            if !is_field {
                if depth == 0 && self.is_any(ends) {
                    break;
                }
                depth += usize::from(self.is_any(&["(", "[", "CASE"]));
                depth = depth.saturating_sub(usize::from(self.is_any(&[")", "]", "END"])));
            }
            self.at += 1;
        }
        if self.at == start {
            return Err(self.expected("an expression"));
        }
        Ok(&self.text[self.bytes(start..self.at)])
    }
}
