//! Divides a match among the groups of its pattern, as PostgreSQL does.
//!
//! The `regex` crate takes the first alternative that fits, so `(1|10)(\d*)` captures the `1` of `10`. In PostgreSQL, each
//! part of a pattern, from left to right, takes the longest text that lets the rest match, or the shortest if it is non-greedy.

use std::collections::BTreeSet;
use std::slice;

use regex_automata::Span;
use regex_automata::util::look::{Look, LookMatcher};
use regex_automata::util::primitives::NonMaxUsize;
use regex_syntax::ast::{Ast, Flag, Flags, RepetitionKind, RepetitionRange};
use regex_syntax::hir::translate::TranslatorBuilder;
use regex_syntax::hir::{Class, Hir, HirKind};

use crate::error::Error;

/// A part of a pattern.
#[derive(Debug)]
pub(super) struct Part {
    kind: Kind,
    /// Whether the part prefers its longest match, which its first quantifier or alternation determines.
    pub is_greedy: Option<bool>,
    /// Whether the part has both greedy and non-greedy parts.
    is_mixed: bool,
    has_groups: bool,
}

#[derive(Debug)]
enum Kind {
    /// A character, an assertion, or nothing.
    Atom(Hir),
    Sequence(Vec<Part>),
    Alternatives(Vec<Part>),
    /// A part with the minimum and the maximum number of its repetitions.
    Repetition(Box<Part>, u32, Option<u32>),
    Group(Box<Part>, usize),
}

impl Part {
    /// Converts a part of `source`. Returns `None` if it is invalid. `flags` has the flags that are in effect.
    pub fn new(ast: &Ast, source: &str, flags: &mut TranslatorBuilder) -> Option<Self> {
        use RepetitionRange::{AtLeast, Bounded, Exactly};
        let mut all = |asts: &[Ast]| -> Option<Vec<Self>> {
            (asts.iter().map(|ast| Self::new(ast, source, flags))).collect()
        };
        Some(match ast {
            Ast::Concat(concat) => Self::sequence(all(&concat.asts)?),
            Ast::Alternation(choice) => {
                Self::of(Kind::Alternatives(all(&choice.asts)?), Some(true))
            }
            Ast::Group(group) => {
                let mut flags = flags.clone();
                if let Some(own) = group.flags() {
                    set_flags(own, &mut flags);
                }
                let inner = Self::new(&group.ast, source, &mut flags)?;
                match group.capture_index() {
                    Some(index) => Self::of(Kind::Group(Box::new(inner), index as usize), None),
                    None => inner,
                }
            }
            Ast::Repetition(repetition) => {
                let own = Some(repetition.greedy);
                let (min, max, is_greedy) = match repetition.op.kind {
                    RepetitionKind::Range(Exactly(0) | Bounded(0, 0)) => {
                        return Some(Self::sequence(Vec::new()));
                    }
                    RepetitionKind::ZeroOrOne => (0, Some(1), own),
                    RepetitionKind::ZeroOrMore => (0, None, own),
                    RepetitionKind::OneOrMore => (1, None, own),
                    RepetitionKind::Range(Exactly(count)) => (count, Some(count), None),
                    RepetitionKind::Range(AtLeast(min)) => (min, None, own),
                    RepetitionKind::Range(Bounded(min, max)) => (min, Some(max), own),
                };
                let inner = Box::new(Self::new(&repetition.ast, source, flags)?);
                Self::of(Kind::Repetition(inner, min, max), is_greedy)
            }
            Ast::Flags(set) => {
                set_flags(&set.flags, flags);
                Self::sequence(Vec::new())
            }
            atom => Self::of(
                Kind::Atom(flags.build().translate(source, atom).ok()?),
                None,
            ),
        })
    }

    fn of(kind: Kind, own_greed: Option<bool>) -> Self {
        let parts = match &kind {
            Kind::Atom(_) => &[],
            Kind::Sequence(parts) | Kind::Alternatives(parts) => &parts[..],
            Kind::Repetition(part, ..) | Kind::Group(part, _) => slice::from_ref(&**part),
        };
        let is_greedy = own_greed.or_else(|| parts.iter().find_map(|part| part.is_greedy));
        Self {
            is_greedy,
            is_mixed: parts.iter().any(|part| part.conflicts_with(is_greedy)),
            has_groups: matches!(kind, Kind::Group(..)) || parts.iter().any(|part| part.has_groups),
            kind,
        }
    }

    /// Joins neighbours without groups that agree in greediness, because PostgreSQL chooses only their total length.
    fn sequence(parts: Vec<Self>) -> Self {
        let (mut joined, mut run, mut is_greedy) = (Vec::new(), Vec::new(), None);
        for part in parts {
            if part.has_groups || part.conflicts_with(is_greedy) {
                joined.extend([Self::of(Kind::Sequence(run), None), part]);
                (run, is_greedy) = (Vec::new(), None);
            } else {
                is_greedy = is_greedy.or(part.is_greedy);
                run.push(part);
            }
        }
        joined.push(Self::of(Kind::Sequence(run), None));
        Self::of(Kind::Sequence(joined), None)
    }

    fn conflicts_with(&self, is_greedy: Option<bool>) -> bool {
        self.is_mixed || (self.is_greedy.zip(is_greedy)).is_some_and(|(own, other)| own != other)
    }

    /// Orders ascending offsets so that the one at which the part prefers to end comes last.
    fn rank(&self, mut ends: Vec<usize>) -> Vec<usize> {
        if self.is_greedy == Some(false) {
            ends.reverse();
        }
        ends
    }
}

fn set_flags(written: &Flags, flags: &mut TranslatorBuilder) {
    type Setter = fn(&mut TranslatorBuilder, bool) -> &mut TranslatorBuilder;
    let setters: [(Flag, Setter); 5] = [
        (Flag::CaseInsensitive, TranslatorBuilder::case_insensitive),
        (Flag::MultiLine, TranslatorBuilder::multi_line),
        (
            Flag::DotMatchesNewLine,
            TranslatorBuilder::dot_matches_new_line,
        ),
        (Flag::Unicode, TranslatorBuilder::unicode),
        (Flag::CRLF, TranslatorBuilder::crlf),
    ];
    for (flag, set) in setters {
        if let Some(is_on) = written.flag_state(flag) {
            set(flags, is_on);
        }
    }
}

/// The search for the groups within a match.
pub(super) struct GroupSearch<'a> {
    pub text: &'a str,
    /// Charges for trying a part at a number of offsets.
    pub charge: &'a dyn Fn(usize) -> Result<(), Error>,
    /// The start and the end of each group.
    pub slots: &'a mut [Option<NonMaxUsize>],
}

impl GroupSearch<'_> {
    /// Sets the groups of a part that matches exactly `span`.
    pub fn assign(&mut self, part: &Part, mut span: Span) -> Result<(), Error> {
        match &part.kind {
            _ if !part.has_groups => {}
            Kind::Atom(_) => {}
            Kind::Group(inner, index) => {
                self.slots[2 * index] = NonMaxUsize::new(span.start);
                self.slots[2 * index + 1] = NonMaxUsize::new(span.end);
                self.assign(inner, span)?;
            }
            Kind::Alternatives(parts) => {
                for part in parts {
                    if self.matches(slice::from_ref(part), span)? {
                        return self.assign(part, span);
                    }
                }
            }
            Kind::Sequence(parts) => {
                let count = parts.iter().rposition(|part| part.has_groups);
                for (index, part) in parts.iter().enumerate().take(count.unwrap_or(0) + 1) {
                    let ends = part.rank(self.ends(part, vec![span.start], span.end)?);
                    let end = self.split(&ends, &parts[index + 1..], span.end)?;
                    self.assign(part, Span { end, ..span })?;
                    span.start = end;
                }
            }
            Kind::Repetition(inner, 0, max) => {
                if let Some(start) = self.last_repetition(inner, *max, span)? {
                    self.assign(inner, Span { start, ..span })?;
                }
            }
            // PostgreSQL reads `(x)+` as `x*(x)`.
            Kind::Repetition(inner, min, max) => {
                let counts = (min - 1, max.map(|max| max - 1));
                let ends = self.repeat(inner, counts, vec![span.start], span.end)?;
                span.start = self.split(&part.rank(ends), slice::from_ref(inner), span.end)?;
                self.assign(inner, span)?;
            }
        }
        Ok(())
    }

    /// Returns the last of `starts` from which `rest` matches up to `end`. One of them does, so the first needs no test.
    fn split(&self, starts: &[usize], rest: &[Part], end: usize) -> Result<usize, Error> {
        for &start in starts.iter().skip(1).rev() {
            if self.matches(rest, Span { start, end })? {
                return Ok(start);
            }
        }
        Ok(starts.first().copied().unwrap_or(end))
    }

    /// Returns the start of the last of up to `max` repetitions that cover `span`, or `None` if there is no repetition.
    fn last_repetition(
        &self,
        part: &Part,
        max: Option<u32>,
        span: Span,
    ) -> Result<Option<usize>, Error> {
        if span.is_empty() {
            let repeats =
                part.is_greedy != Some(false) && self.matches(slice::from_ref(part), span)?;
            return Ok(repeats.then_some(span.start));
        }
        // Each entry has the start and the end of a repetition, and the number of repetitions that may follow.
        let (mut pending, mut tried) = (vec![(span.start, span.start, max)], BTreeSet::new());
        while let Some((start, end, left)) = pending.pop() {
            if end == span.end {
                return Ok(Some(start));
            }
            if left != Some(0) && tried.insert((end, left)) {
                let ends = part.rank(self.ends(part, vec![end], span.end)?).into_iter();
                let left = left.map(|left| left - 1);
                pending.extend(
                    ends.filter(|next| *next > end)
                        .map(|next| (end, next, left)),
                );
            }
        }
        Ok(None)
    }

    fn matches(&self, parts: &[Part], span: Span) -> Result<bool, Error> {
        let ends = self.ends_of_all(parts, vec![span.start], span.end)?;
        Ok(ends.last() == Some(&span.end))
    }

    /// Returns the offsets up to `limit` at which a match from one of `starts` can end. Both lists are ascending.
    fn ends(&self, part: &Part, mut starts: Vec<usize>, limit: usize) -> Result<Vec<usize>, Error> {
        if starts.is_empty() {
            return Ok(starts);
        }
        (self.charge)(starts.len())?;
        match &part.kind {
            Kind::Atom(atom) => {
                starts.retain_mut(|at| {
                    let length = self.length(atom, *at);
                    *at += length.unwrap_or(0);
                    length.is_some() && *at <= limit
                });
                Ok(starts)
            }
            Kind::Group(inner, _) => self.ends(inner, starts, limit),
            Kind::Sequence(parts) => self.ends_of_all(parts, starts, limit),
            Kind::Repetition(inner, min, max) => self.repeat(inner, (*min, *max), starts, limit),
            Kind::Alternatives(parts) => {
                let mut ends = BTreeSet::new();
                for part in parts {
                    ends.extend(self.ends(part, starts.clone(), limit)?);
                }
                Ok(Vec::from_iter(ends))
            }
        }
    }

    fn ends_of_all(
        &self,
        parts: &[Part],
        starts: Vec<usize>,
        limit: usize,
    ) -> Result<Vec<usize>, Error> {
        (parts.iter()).try_fold(starts, |starts, part| self.ends(part, starts, limit))
    }

    fn repeat(
        &self,
        part: &Part,
        (min, max): (u32, Option<u32>),
        mut starts: Vec<usize>,
        limit: usize,
    ) -> Result<Vec<usize>, Error> {
        let (mut ends, mut count) = (BTreeSet::new(), 0);
        while !starts.is_empty() {
            if count >= min {
                starts.retain(|at| ends.insert(*at));
            }
            if Some(count) == max {
                break;
            }
            starts = self.ends(part, starts, limit)?;
            count += 1;
        }
        Ok(Vec::from_iter(ends))
    }

    /// Returns the number of bytes that an atom matches at an offset.
    fn length(&self, atom: &Hir, at: usize) -> Option<usize> {
        let (bytes, next) = (self.text.as_bytes(), self.text.get(at..)?.chars().next());
        match atom.kind() {
            HirKind::Literal(literal) => bytes[at..]
                .starts_with(&literal.0)
                .then_some(literal.0.len()),
            HirKind::Class(Class::Unicode(class)) => {
                let (next, ranges) = (next?, class.ranges());
                let range = ranges.get(ranges.partition_point(|range| range.end() < next))?;
                (range.start() <= next).then_some(next.len_utf8())
            }
            HirKind::Class(Class::Bytes(class)) => {
                let byte = bytes.get(at)?;
                (class
                    .iter()
                    .any(|range| (range.start()..=range.end()).contains(byte)))
                .then_some(1)
            }
            HirKind::Look(look) => {
                let look = Look::from_repr(look.as_repr())?;
                LookMatcher::new().matches(look, bytes, at).then_some(0)
            }
            _ => Some(0),
        }
    }
}
