//! A SQL lexer that splits text into statements, and into pieces for syntax highlighting and completion.
//!
//! A statement ends at a `;` outside strings, quoted names and comments. The lexer does not validate statements. It
//! follows the server's tokenizer, and recognizes `'…''…'`, `E'…\'…'`, `X'…'`, `"…""…"`, `$tag$…$tag$`, `-- …` and
//! nested `/* … */`.

use std::str::Chars;

/// One statement within a SQL text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Statement<'a> {
    /// The statement, without surrounding whitespace, comments and the `;`.
    pub text: &'a str,
    /// The byte offset of `text` in the input.
    pub start: usize,
    /// The bytes of `text` outside strings, quoted names and comments, which measures the parser's work.
    pub code_bytes: usize,
    pub ending: Ending,
}

/// The way in which a statement is terminated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Semicolon,
    /// The input ends without a `;`. The server accepts this, whereas a shell waits for more input.
    EndOfText,
    /// The input ends inside an unclosed string, name or comment. `text` then extends to the end of the input.
    Inside(Open),
}

/// A construct that is unclosed at the end of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    String,
    QuotedName,
    DollarString,
    Comment,
}

/// Splits `text` into statements, skipping empty ones.
#[must_use]
pub fn split(text: &str) -> Statements<'_> {
    Statements {
        lexer: Lexer { text, at: 0 },
    }
}

/// Returns whether every statement in `text` ends with a `;`, so that a shell can send it. Empty text is complete.
#[must_use]
pub fn is_complete(text: &str) -> bool {
    split(text).all(|statement| statement.ending == Ending::Semicolon)
}

/// Returns the only statement in `text`, if it can safely be wrapped in parentheses: it has balanced parentheses and no
/// unclosed string, name or comment.
#[must_use]
pub fn enclosable(text: &str) -> Option<&str> {
    let mut statements = split(text);
    let statement = statements.next()?;
    if statements.next().is_some() || matches!(statement.ending, Ending::Inside(_)) {
        return None;
    }
    let mut depth = 0_usize;
    for (piece, text) in pieces(statement.text) {
        match (piece, text) {
            (Piece::Symbol, "(") => depth += 1,
            (Piece::Symbol, ")") => depth = depth.checked_sub(1)?,
            _ => {}
        }
    }
    (depth == 0).then_some(statement.text)
}

/// Returns the number of a parameter piece, such as 1 for `$1`.
#[must_use]
pub fn parameter_number(piece: &str) -> Option<usize> {
    piece.strip_prefix('$')?.parse().ok()
}

/// Adds `before` to the number of every parameter, for combining statements into one request. Returns `None` unless the
/// highest parameter is `count`.
#[must_use]
pub fn renumbered(text: &str, before: usize, count: usize) -> Option<String> {
    let (mut written, mut highest) = (String::new(), 0);
    for (_, piece) in pieces(text) {
        match parameter_number(piece) {
            Some(number @ 1..) => {
                highest = highest.max(number);
                written.push_str(&format!("${}", before.checked_add(number)?));
            }
            _ => written.push_str(piece),
        }
    }
    (highest == count).then_some(written)
}

/// Makes `namespace`, which is a SQL identifier, the namespace of a live query's unqualified names. The subscribe
/// message has no field for it.
///
/// A query on one table gets the namespace before the table's name, which every server accepts. Any other query gets a
/// USE statement before it. A text that already starts with USE is unchanged.
#[must_use]
pub fn in_namespace(text: &str, namespace: &str) -> String {
    let (at, before, after) = match (live_form(text), bare_table(text)) {
        (LiveForm::Other, _) => (0, "USE ", "; "),
        (LiveForm::OneTable, Some(at)) => (at, "", "."),
        (LiveForm::OneTable, None) | (LiveForm::StartsWithUse, _) => return text.to_owned(),
    };
    let mut written = String::new();
    for part in [&text[..at], before, namespace, after, &text[at..]] {
        written.push_str(part);
    }
    written
}

/// The forms of a live query that take their namespace in different ways.
enum LiveForm {
    StartsWithUse,
    /// The query certainly reads one table, and its first FROM introduces that table.
    OneTable,
    Other,
}

fn live_form(text: &str) -> LiveForm {
    let is = |piece: &str, word| piece.eq_ignore_ascii_case(word);
    let (mut before, mut is_after_from, mut is_after_table) = ("", false, false);
    for (kind, piece) in pieces(text) {
        if matches!(kind, Piece::Space | Piece::Comment) {
            continue;
        }
        if before.is_empty() && is(piece, "USE") {
            return LiveForm::StartsWithUse;
        }
        // After a dot or AS, a keyword is a name.
        if before != "." && !is(before, "AS") {
            is_after_table |=
                is(piece, "WHERE") || is(piece, "ORDER") || (is(before, "OPTIONS") && piece == "(");
            is_after_from |= is(piece, "FROM");
            let is_subquery = is(piece, "SELECT") && !before.is_empty() && !is(before, "TO");
            let may_add_from = piece == "(" || is(piece, "DISTINCT");
            let adds_table = is(piece, "JOIN") || (is_after_from && piece == ",");
            if is_subquery || (!is_after_table && (may_add_from || adds_table)) {
                return LiveForm::Other;
            }
        }
        before = piece;
    }
    LiveForm::OneTable
}

/// Returns the byte offset of a live query's table name, if that name has no namespace. The query must read one table.
#[must_use]
pub fn bare_table(text: &str) -> Option<usize> {
    let is = |piece: &str, word| piece.eq_ignore_ascii_case(word);
    let (mut at, mut before, mut name) = (0, ["", ""], None);
    for (kind, piece) in pieces(text) {
        if !matches!(kind, Piece::Space | Piece::Comment) {
            if name.is_some() {
                return name.filter(|_| piece != ".");
            }
            if (is(before[1], "FROM") && before[0] != ".")
                || (is(before[0], "SUBSCRIBE") && is(before[1], "TO") && !is(piece, "SELECT"))
            {
                name = Some(matches!(kind, Piece::Word | Piece::QuotedName).then_some(at)?);
            }
            before = [before[1], piece];
        }
        at += piece.len();
    }
    name
}

/// Converts a byte offset to a 1-based line and column. The column counts characters.
#[must_use]
pub fn line_and_column(text: &str, position: usize) -> (u64, u64) {
    let before = text.get(..position).unwrap_or(text);
    let line = 1 + before.bytes().filter(|byte| *byte == b'\n').count();
    let column = 1 + before
        .rsplit('\n')
        .next()
        .unwrap_or_default()
        .chars()
        .count();
    (line as u64, column as u64)
}

/// The iterator that [`split`] returns.
#[derive(Clone, Debug)]
pub struct Statements<'a> {
    lexer: Lexer<'a>,
}

impl<'a> Iterator for Statements<'a> {
    type Item = Statement<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut first = None;
        let mut last = 0;
        let mut code_bytes = 0;
        let ending = loop {
            let begin = self.lexer.at;
            let Some(piece) = self.lexer.next_piece() else {
                break Ending::EndOfText;
            };
            match piece {
                Piece::Space | Piece::Comment => continue,
                Piece::Semicolon if first.is_none() => continue,
                Piece::Semicolon => break Ending::Semicolon,
                Piece::Word | Piece::Symbol => code_bytes += self.lexer.at - begin,
                Piece::String | Piece::QuotedName | Piece::Unclosed(_) => {}
            }
            first.get_or_insert(begin);
            last = self.lexer.at;
            if let Piece::Unclosed(open) = piece {
                break Ending::Inside(open);
            }
        };
        let start = first?;
        Some(Statement {
            text: &self.lexer.text[start..last],
            start,
            code_bytes,
            ending,
        })
    }
}

/// The kind of a lexical piece of SQL text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Piece {
    /// One whitespace character.
    Space,
    Comment,
    Semicolon,
    /// A keyword or an unquoted name.
    Word,
    /// A parameter such as `$1`, or any other single character, such as a digit or an operator.
    Symbol,
    /// A single-quoted or dollar-quoted string.
    String,
    QuotedName,
    /// An unclosed construct, which extends to the end of the text.
    Unclosed(Open),
}

/// Splits `text` into lexical pieces. Concatenated, they reproduce `text` exactly.
pub fn pieces(text: &str) -> impl Iterator<Item = (Piece, &str)> {
    let mut lexer = Lexer { text, at: 0 };
    std::iter::from_fn(move || {
        let begin = lexer.at;
        let piece = lexer.next_piece()?;
        Some((piece, &text[begin..lexer.at]))
    })
}

/// A cursor that yields one piece at a time.
#[derive(Clone, Debug)]
struct Lexer<'a> {
    text: &'a str,
    /// The byte offset, which is always at a character boundary.
    at: usize,
}

impl<'a> Lexer<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn next_piece(&mut self) -> Option<Piece> {
        let rest = self.rest();
        let mut chars = rest.chars();
        let first = chars.next()?;
        Some(match first {
            ';' => {
                self.at += 1;
                Piece::Semicolon
            }
            '\'' => self.quoted('\'', Escape::Doubled, Open::String),
            '"' => self.quoted('"', Escape::Doubled, Open::QuotedName),
            '$' => self.dollar(),
            '-' if rest.starts_with("--") => {
                let end = rest.bytes().position(|byte| matches!(byte, b'\n' | b'\r'));
                self.at += end.map_or(rest.len(), |end| end + 1);
                Piece::Comment
            }
            '/' if rest.starts_with("/*") => self.comment(),
            _ if first.is_whitespace() => {
                self.at += first.len_utf8();
                Piece::Space
            }
            _ if is_name_start(first) => self.word(chars),
            _ => {
                self.at += first.len_utf8();
                Piece::Symbol
            }
        })
    }

    /// Reads a word, or a string with a one-letter prefix. `chars` is positioned after the first letter.
    fn word(&mut self, chars: Chars<'_>) -> Piece {
        let rest = self.rest();
        let tail = chars.as_str();
        if tail.starts_with('\'') && rest.starts_with(['e', 'E', 'x', 'X']) {
            self.at += 1;
            return self.quoted('\'', Escape::Backslash, Open::String);
        }
        self.at += rest.find(|c| !is_name_part(c)).unwrap_or(rest.len());
        Piece::Word
    }

    /// Reads a string or quoted name, starting at the opening quote.
    fn quoted(&mut self, quote: char, escape: Escape, open: Open) -> Piece {
        let bytes = self.text.as_bytes();
        let mut at = self.at + 1;
        while let Some(byte) = bytes.get(at) {
            if *byte == b'\\' && escape == Escape::Backslash {
                at += 1;
            } else if char::from(*byte) == quote {
                if bytes.get(at + 1).map(|next| char::from(*next)) != Some(quote) {
                    self.at = at + 1;
                    return match open {
                        Open::QuotedName => Piece::QuotedName,
                        Open::String | Open::DollarString | Open::Comment => Piece::String,
                    };
                }
                at += 1;
            }
            at += 1;
        }
        self.at = self.text.len();
        Piece::Unclosed(open)
    }

    /// Reads `$1`, `$$ … $$` or `$tag$ … $tag$`.
    fn dollar(&mut self) -> Piece {
        let rest = self.rest();
        let tag = rest[1..]
            .find(|c: char| !c.is_alphanumeric() && c != '_')
            .map_or(rest.len(), |end| end + 1);
        if !rest[tag..].starts_with('$') {
            self.at += tag;
            return Piece::Symbol;
        }
        let delimiter = &rest[..=tag];
        let body = &rest[delimiter.len()..];
        // `str::find` would add its substring search to the WebAssembly build. A tag has no `$`, so this is linear too.
        let mut dollars = body.match_indices('$');
        let Some((end, _)) = dollars.find(|(at, _)| body[*at..].starts_with(delimiter)) else {
            self.at = self.text.len();
            return Piece::Unclosed(Open::DollarString);
        };
        self.at += end + 2 * delimiter.len();
        Piece::String
    }

    /// Reads a block comment, which may be nested, starting at `/*`.
    fn comment(&mut self) -> Piece {
        let bytes = self.text.as_bytes();
        let mut at = self.at + 2;
        let mut depth = 1_usize;
        while depth > 0 {
            match bytes.get(at..at + 2) {
                Some(b"/*") => {
                    depth += 1;
                    at += 2;
                }
                Some(b"*/") => {
                    depth -= 1;
                    at += 2;
                }
                Some(_) => at += 1,
                None => {
                    self.at = self.text.len();
                    return Piece::Unclosed(Open::Comment);
                }
            }
        }
        self.at = at;
        Piece::Comment
    }
}

/// The escape syntax of a quoted piece.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Escape {
    /// A quote is escaped by doubling it.
    Doubled,
    /// In addition, a backslash escapes the next character.
    Backslash,
}

fn is_name_start(c: char) -> bool {
    c.is_alphabetic() || c == '_'
}

fn is_name_part(c: char) -> bool {
    is_name_start(c) || c.is_ascii_digit()
}

#[cfg(test)]
#[cfg(not(target_arch = "wasm32"))]
mod tests;
