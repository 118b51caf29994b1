//! Compiles regular expressions and finds their matches, within the limits of a call.

use std::fmt::Debug;
use std::sync::{Arc, Mutex, PoisonError};

use regex_automata::util::captures::Captures;
use regex_automata::util::{interpolate, syntax};
use regex_automata::{Anchored, Input, MatchKind, Span, meta};
use regex_syntax::ast::parse::Parser;
use regex_syntax::hir::translate::TranslatorBuilder;

use super::groups::{GroupSearch, Part};
use crate::error::Error;
use crate::library::Call;

/// The size classes of a compiled expression: its maximum size in bytes, and the worst-case cost of searching one byte. The
/// last class needs a [`SearchTimer`].
const SIZE_CLASSES: [(usize, usize); 3] = [(128 << 10, 16), (2 << 20, 256), (10 << 20, 1280)];

/// The cost of compiling, per byte of the size class.
const COMPILATION_COST: usize = 4;

/// The cost of trying one part of a pattern at one offset, in searched bytes.
const GROUP_STEP_COST: usize = 16;

/// The maximum length of a pattern without a timer. Parsing a pattern takes time that the size classes do not limit.
const PATTERN_BYTES_MAX: usize = 4 << 10;

/// The memory that a search may use for its automaton.
const AUTOMATON_BYTES_MAX: usize = 256 << 10;

/// The number of small expressions that a call keeps, in case its pattern comes from a column.
const CACHED_MAX: usize = 32;

/// The names in `[[:alpha:]]`, which are the same in PostgreSQL and in the `regex` crate.
const CLASS_NAMES: &str =
    "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";

/// A limit on the time of searching, for a thread that may be busy for longer than a budget allows.
pub trait SearchTimer: Debug + Send + Sync {
    /// Is called before each search, with the number of bytes that the search may read.
    fn check(&self, bytes: usize) -> Result<(), Error>;
}

/// The expressions that one call compiled last.
#[derive(Debug, Default)]
pub(in crate::library) struct RegexCache(Mutex<Vec<Arc<Regex>>>);

/// A compiled expression.
#[derive(Debug)]
pub(super) struct Regex {
    pattern: String,
    flags: String,
    /// Finds the leftmost match, and prefers earlier alternatives.
    first: meta::Regex,
    /// Finds the longest match at a position, as PostgreSQL does. `None` if the first match is wanted or is always the longest.
    longest: Option<meta::Regex>,
    /// Whether the shortest match at a position is wanted, as in PostgreSQL for a non-greedy expression.
    prefers_shortest: bool,
    /// The parts of the pattern. `None` if the `regex` crate always finds the same groups as PostgreSQL.
    parts: Option<Part>,
    /// The cost of searching one byte.
    cost: usize,
}

/// The result that a function needs from a search.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    Existence,
    Position,
    Groups,
}

/// Returns the call's second argument as an expression, and charges for one search of `bytes`.
pub(super) fn compiled(
    call: &Call<'_>,
    flags: &str,
    bytes: usize,
    wanted: Wanted,
) -> Result<Arc<Regex>, Error> {
    let pattern = call.text(1)?;
    let cache = call.resources.patterns.regex.0.lock();
    let mut cache = cache.unwrap_or_else(PoisonError::into_inner);
    let regex = match cache
        .iter()
        .find(|known| known.pattern == pattern && known.flags == flags)
    {
        Some(known) => Arc::clone(known),
        None => {
            let has_room = cache.len() < CACHED_MAX && call.resources.patterns.timer.is_some();
            cache.retain(|known| has_room && known.cost == SIZE_CLASSES[0].1);
            let new = Arc::new(compile(call, pattern, flags, wanted)?);
            cache.push(Arc::clone(&new));
            new
        }
    };
    charge(call, bytes, regex.cost)?;
    Ok(regex)
}

/// Charges for work on `bytes`, each of which has the given cost.
fn charge(call: &Call<'_>, bytes: usize, cost: usize) -> Result<(), Error> {
    match &call.resources.patterns.timer {
        Some(timer) => timer.check(bytes),
        None => call.spend(bytes.saturating_mul(cost)),
    }
}

/// Compiles a pattern in the smallest size class that holds it.
fn compile(call: &Call<'_>, pattern: &str, flags: &str, wanted: Wanted) -> Result<Regex, Error> {
    let has_timer = call.resources.patterns.timer.is_some();
    let too_large = || match has_timer {
        true => Error::argument("invalid regular expression: it is too large"),
        false => Error::NeedsPlanner("a regular expression of this size".to_owned()),
    };
    if pattern.len() + flags.len() > PATTERN_BYTES_MAX && !has_timer {
        return Err(too_large());
    }
    let source = match flags.replace('g', "") {
        flags if flags.is_empty() => translate_anchors(pattern)?,
        flags => format!("(?{flags}){}", translate_anchors(pattern)?),
    };
    // PostgreSQL has no flag `U`, which swaps the meanings of `*` and `*?`.
    let needs_length = wanted != Wanted::Existence && !flags.contains('U');
    let is_lazy = needs_length && may_be_non_greedy(pattern);
    let mut parts = None;
    if is_lazy || (needs_length && may_have_ambiguous_groups(pattern)) {
        let mut translator = TranslatorBuilder::new();
        translator.dot_matches_new_line(!flags.contains('m'));
        // The builder reports syntax errors.
        let ast = Parser::new().parse(&source).ok();
        parts = ast.and_then(|ast| Part::new(&ast, &source, &mut translator));
    }
    let prefers_shortest = (parts.as_ref()).is_some_and(|whole| whole.is_greedy == Some(false));
    let needs_longest = needs_length && !prefers_shortest && (may_have_choices(pattern) || is_lazy);
    let mut builder = meta::Builder::new();
    builder.syntax(syntax::Config::new().dot_matches_new_line(!flags.contains('m')));
    for &(size, cost) in &SIZE_CLASSES[..if has_timer { 3 } else { 2 }] {
        charge(call, size, COMPILATION_COST)?;
        let config = meta::Config::new()
            .nfa_size_limit(Some(size))
            .hybrid_cache_capacity(AUTOMATON_BYTES_MAX);
        let mut build = |kind| {
            builder
                .configure(config.clone().match_kind(kind))
                .build(&source)
                .map_err(Box::new)
        };
        let both = build(MatchKind::LeftmostFirst).and_then(|first| {
            Ok((
                first,
                needs_longest.then(|| build(MatchKind::All)).transpose()?,
            ))
        });
        match both {
            Ok((first, longest)) => {
                return Ok(Regex {
                    pattern: pattern.to_owned(),
                    flags: flags.to_owned(),
                    first,
                    longest,
                    prefers_shortest,
                    parts,
                    cost,
                });
            }
            Err(error) if error.size_limit().is_some() => {}
            Err(error) => {
                let report = error
                    .syntax_error()
                    .map_or_else(|| error.to_string(), ToString::to_string);
                let reason = report.rsplit("error: ").next().unwrap_or_default();
                return Err(Error::argument(format!(
                    "invalid regular expression: {reason}"
                )));
            }
        }
    }
    Err(too_large())
}

/// Returns `false` if the pattern certainly has no alternation and no repeated group.
fn may_have_choices(pattern: &str) -> bool {
    ["|", ")?", ")*", ")+", "){"]
        .iter()
        .any(|choice| pattern.contains(choice))
}

/// Returns `false` if the `regex` crate certainly finds PostgreSQL's groups for a greedy pattern.
#[must_use]
pub fn may_have_ambiguous_groups(pattern: &str) -> bool {
    pattern.contains('(') && may_have_choices(pattern)
}

/// Returns `false` if the pattern certainly has no non-greedy quantifier.
#[must_use]
pub fn may_be_non_greedy(pattern: &str) -> bool {
    ["*?", "+?", "??", "}?"]
        .iter()
        .any(|quantifier| pattern.contains(quantifier))
}

/// Replaces PostgreSQL's `\Z` (the end of the string), `\y` (a word boundary) and `\Y` by the `\z`, `\b` and `\B` of the `regex`
/// crate. Rejects the forms that are a word boundary in only one of the two, such as `\b`, which is a backspace in PostgreSQL.
/// Also rejects set operations.
pub fn translate_anchors(pattern: &str) -> Result<String, Error> {
    let ambiguous = |form: &str| Error::UnsupportedValue {
        what: format!("`{form}` in a regular expression"),
        hint: Some(
            r"write \y for a word boundary, \Y for any other position, and < or > without a backslash",
        ),
    };
    let brackets = ["[[:<:]]", "[[:>:]]"];
    if let Some(form) = brackets.into_iter().find(|form| pattern.contains(*form)) {
        return Err(ambiguous(form));
    }
    if let Some(form) = find_set_operation(pattern) {
        return Err(Error::UnsupportedValue {
            what: format!("`{form}` within brackets in a regular expression"),
            hint: Some(
                r"write \[, \&, \~ or \- for the character itself, and a class as in [[:alpha:]]",
            ),
        });
    }
    let mut is_escaped = false;
    let translate = |character: char| {
        let translated = match (is_escaped, character) {
            (true, 'Z') => 'z',
            (true, 'y') => 'b',
            (true, 'Y') => 'B',
            (true, 'b' | 'B' | '<' | '>') => return Err(ambiguous(&format!("\\{character}"))),
            _ => character,
        };
        is_escaped = !is_escaped && character == '\\';
        Ok(translated)
    };
    pattern.chars().map(translate).collect()
}

/// Returns the first form within brackets that only the `regex` crate reads as a set operation or a nested set. In PostgreSQL,
/// `[a&&b]` has three characters, and `[]-a]` is a range.
fn find_set_operation(pattern: &str) -> Option<&'static str> {
    let (mut characters, mut is_in_brackets) = (pattern.chars(), false);
    while let Some(character) = characters.next() {
        let rest = characters.as_str();
        match (is_in_brackets, character) {
            (_, '\\') => _ = characters.next(),
            (false, '[') => {
                let members = rest.strip_prefix('^').unwrap_or(rest);
                if members.starts_with("]-") && !members.starts_with("]-]") {
                    return Some("]-");
                }
                characters = members.strip_prefix(']').unwrap_or(members).chars();
                is_in_brackets = true;
            }
            (true, '[') => match after_class_name(rest) {
                Some(after) => characters = after.chars(),
                None => return Some("["),
            },
            (true, ']') => is_in_brackets = false,
            (true, '&') if rest.starts_with('&') => return Some("&&"),
            (true, '-') if rest.starts_with('-') => return Some("--"),
            (true, '~') if rest.starts_with('~') => return Some("~~"),
            _ => {}
        }
    }
    None
}

/// Returns the text after a leading `:alpha:]` or `:^alpha:]`.
fn after_class_name(text: &str) -> Option<&str> {
    let (name, after) = text.strip_prefix(':')?.split_once(":]")?;
    let name = name.strip_prefix('^').unwrap_or(name);
    CLASS_NAMES
        .split(' ')
        .any(|known| known == name)
        .then_some(after)
}

impl Regex {
    pub fn is_match(&self, text: &str) -> bool {
        self.first.is_match(text)
    }
}

/// A cursor over the matches of the call's second argument in its first.
pub(super) struct Matches<'c, 'a> {
    call: &'c Call<'a>,
    regex: Arc<Regex>,
    text: &'a str,
    /// The offset in `text` at which the first search starts.
    start: usize,
    last: Option<Span>,
    /// The groups of the last match, if they are wanted.
    groups: Option<Captures>,
}

impl<'c, 'a> Matches<'c, 'a> {
    /// Prepares a search from the byte offset `start`.
    pub fn new(
        call: &'c Call<'a>,
        flags: &str,
        start: usize,
        wanted: Wanted,
    ) -> Result<Self, Error> {
        let text = call.text(0)?;
        let regex = compiled(call, flags, text.len() - start, wanted)?;
        Ok(Self {
            groups: (wanted == Wanted::Groups).then(|| regex.first.create_captures()),
            call,
            regex,
            text,
            start,
            last: None,
        })
    }

    /// Finds the next match, and returns its byte range.
    pub fn advance(&mut self) -> Result<Option<Span>, Error> {
        let found = match self.last {
            None => self.find(self.start)?,
            Some(last) => {
                // Each search may read all of the remaining text, as it does for `.*[^A-Z]|[A-Z]`.
                charge(self.call, self.text.len() - last.end, 1)?;
                match self.find(last.end)? {
                    Some(next) if next.end == last.end && last.is_empty() => {
                        match self.text[last.end..].chars().next() {
                            Some(skipped) => self.find(last.end + skipped.len_utf8())?,
                            None => None,
                        }
                    }
                    other => other,
                }
            }
        };
        self.last = found.or(self.last);
        Ok(found)
    }

    fn find(&mut self, start: usize) -> Result<Option<Span>, Error> {
        let (mut regex, mut input) = (&self.regex.first, Input::new(self.text).range(start..));
        if self.regex.prefers_shortest || self.regex.longest.is_some() {
            let Some(first) = regex.search(&input) else {
                return Ok(None);
            };
            input.set_start(first.start());
            input.set_anchored(Anchored::Yes);
            match &self.regex.longest {
                Some(longest) => regex = longest,
                None => input.set_end(self.shortest_end(first.span())?),
            }
        }
        let Some(groups) = &mut self.groups else {
            return Ok(regex.search(&input).map(|found| found.span()));
        };
        regex.search_captures(&input, groups);
        let found = groups.get_group(0);
        if let (Some(found), Some(parts)) = (found, &self.regex.parts) {
            let (text, call, slots) = (self.text, self.call, groups.slots_mut());
            slots[2..].fill(None);
            let charge = &|offsets: usize| charge(call, offsets * GROUP_STEP_COST, 1);
            GroupSearch {
                text,
                charge,
                slots,
            }
            .assign(parts, found)?;
        }
        Ok(found)
    }

    /// Returns the end of the shortest match that starts where `found` does, by bisection.
    fn shortest_end(&self, found: Span) -> Result<usize, Error> {
        let (mut low, mut high) = (found.start, found.end);
        // Most matches are already the shortest, which the first probe proves.
        let mut probe = high.saturating_sub(1);
        while low < high {
            charge(self.call, probe - found.start, 1)?;
            let input = Input::new(self.text).range(found.start..probe);
            match self.regex.first.search(&input.anchored(Anchored::Yes)) {
                Some(shorter) => high = shorter.end(),
                None => low = probe + 1,
            }
            probe = low.midpoint(high);
        }
        Ok(high)
    }

    /// Returns the number of groups in parentheses.
    pub fn group_count(&self) -> usize {
        self.regex.first.captures_len() - 1
    }

    /// Returns the byte range of a group of the last match. Group 0 is the whole match.
    pub fn group(&self, index: usize) -> Option<Span> {
        match index {
            0 => self.last,
            _ => self.groups.as_ref()?.get_group(index),
        }
    }

    /// Appends `template`, with the groups of the last match in place of `${1}`.
    pub fn expand(&self, template: &str, result: &mut String) {
        let append = |index, result: &mut String| {
            result.extend(self.group(index).map(|group| &self.text[group]));
        };
        interpolate::string(template, append, |_| None, result);
    }
}
