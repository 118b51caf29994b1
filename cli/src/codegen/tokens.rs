//! Splits JavaScript or TypeScript into the tokens that are needed to find SQL strings.
//!
//! It does not parse JSX, so an apostrophe or a URL in JSX text hides the rest of that line.

use std::iter::Peekable;
use std::str::Chars;

/// A token, and the 1-based line on which it starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    pub kind: Kind,
    pub line: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An identifier, a keyword or a number.
    Word(String),
    Symbol(char),
    /// A string or a template literal.
    String(Vec<Part>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    Text(String),
    /// The tokens of `${…}`.
    Substitution(Vec<Token>),
}

/// The deepest nesting of template literals that is read.
const DEPTH_MAX: usize = 32;

/// Returns the tokens of a source, without its comments and regular expressions.
pub fn tokens(source: &str) -> Vec<Token> {
    // JavaScript also does this inside a template literal.
    let source = source.replace("\r\n", "\n");
    let mut reader = Reader {
        chars: source.chars().peekable(),
        line: 1,
    };
    reader.tokens(0)
}

struct Reader<'a> {
    chars: Peekable<Chars<'a>>,
    line: usize,
}

impl Reader<'_> {
    fn next(&mut self) -> Option<char> {
        let next = self.chars.next();
        self.line += usize::from(next == Some('\n'));
        next
    }

    fn take_if(&mut self, test: impl Fn(char) -> bool) -> Option<char> {
        let matches = test(*self.chars.peek()?);
        matches.then(|| self.next()).flatten()
    }

    fn next_in_line(&mut self) -> Option<char> {
        self.take_if(|next| next != '\n')
    }

    /// Reads to the end, or inside `depth` template literals to the brace that closes a substitution.
    fn tokens(&mut self, depth: usize) -> Vec<Token> {
        let is_word = |next: char| next.is_alphanumeric() || matches!(next, '_' | '$');
        let (mut tokens, mut braces) = (Vec::new(), 0);
        while let Some(first) = self.next() {
            let line = self.line;
            let kind = match first {
                '/' if self.skip_comment() => continue,
                '/' if starts_pattern(tokens.last()) => {
                    self.skip_pattern();
                    continue;
                }
                '}' if braces == 0 && depth > 0 => break,
                '"' | '\'' => self.string(first),
                '`' if depth < DEPTH_MAX => self.template(depth + 1),
                _ if first.is_whitespace() => continue,
                _ if is_word(first) => {
                    let rest = std::iter::from_fn(|| self.take_if(is_word));
                    Kind::Word([first].into_iter().chain(rest).collect())
                }
                _ => {
                    braces += i32::from(first == '{') - i32::from(first == '}');
                    Kind::Symbol(first)
                }
            };
            tokens.push(Token { kind, line });
        }
        tokens
    }

    /// Returns false if no comment starts with the slash that has just been read.
    fn skip_comment(&mut self) -> bool {
        match self.take_if(|next| matches!(next, '/' | '*')) {
            Some('/') => while self.next_in_line().is_some() {},
            Some(_) => {
                while let Some(next) = self.next() {
                    if next == '*' && self.take_if(|next| next == '/').is_some() {
                        break;
                    }
                }
            }
            None => return false,
        }
        true
    }

    fn skip_pattern(&mut self) {
        let mut is_in_class = false;
        while let Some(next) = self.next_in_line() {
            match next {
                '\\' => drop(self.next_in_line()),
                '[' | ']' => is_in_class = next == '[',
                '/' if !is_in_class => break,
                _ => {}
            }
        }
    }

    /// A quote that its line does not close is a symbol.
    fn string(&mut self, quote: char) -> Kind {
        let mut text = String::new();
        while let Some(next) = self.next_in_line() {
            match next {
                '\\' => text.extend(self.escape()),
                _ if next == quote => return Kind::String(vec![Part::Text(text)]),
                _ => text.push(next),
            }
        }
        Kind::Symbol(quote)
    }

    fn template(&mut self, depth: usize) -> Kind {
        let (mut parts, mut text) = (Vec::new(), String::new());
        while let Some(next) = self.next().filter(|next| *next != '`') {
            match next {
                '\\' => text.extend(self.escape()),
                '$' if self.take_if(|next| next == '{').is_some() => {
                    parts.push(Part::Text(std::mem::take(&mut text)));
                    parts.push(Part::Substitution(self.tokens(depth)));
                }
                _ => text.push(next),
            }
        }
        parts.push(Part::Text(text));
        Kind::String(parts)
    }

    /// Reads what follows a backslash.
    fn escape(&mut self) -> Option<char> {
        Some(match self.next()? {
            '\n' => return None,
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'b' => '\u{8}',
            'f' => '\u{c}',
            'v' => '\u{b}',
            '0' => '\0',
            'x' => self.code_point(2),
            'u' if self.take_if(|next| next == '{').is_some() => {
                let found = self.code_point(6);
                self.take_if(|next| next == '}');
                found
            }
            'u' => self.code_point(4),
            other => other,
        })
    }

    fn code_point(&mut self, digits_max: usize) -> char {
        let digits = std::iter::from_fn(|| self.take_if(|next| next.is_ascii_hexdigit()));
        let number = u32::from_str_radix(&String::from_iter(digits.take(digits_max)), 16);
        (number.ok().and_then(char::from_u32)).unwrap_or(char::REPLACEMENT_CHARACTER)
    }
}

/// Returns whether a slash after `previous` starts a regular expression, rather than a division or the end of a JSX tag.
fn starts_pattern(previous: Option<&Token>) -> bool {
    match previous.map(|token| &token.kind) {
        None => true,
        Some(Kind::Symbol(symbol)) => !matches!(symbol, ')' | ']' | '}' | '<'),
        Some(Kind::Word(word)) => word == "return",
        Some(Kind::String(_)) => false,
    }
}
