//! PostgreSQL's text search functions. A `tsvector` and a `tsquery` are TEXT values in PostgreSQL's output format.

mod older_lexemes;
mod passage;
mod query;
mod rank;
mod vector;

use self::passage::Passage;
use self::query::{Query, Term};
use self::vector::Vector;
use super::call::Call;
use super::json::for_each_string;
use super::signature::Kind::{Integer, Text};
use super::signature::{BOOLEAN, INT, Returns, TEXT, Type};
use super::text_search::ANALYSIS_COST;
use super::{Body, Datum, Function};
use crate::error::Error;
use kalam_model::AllowedValues;
use kalam_search::lexemes::{Configuration, Dictionary, POSITION_MAX};
use kalam_search::{Analyzer, AnalyzerVersion, TextQuery};

pub const TO_VECTOR: &str = "to_tsvector";
/// The function behind `@@`.
pub const MATCH: &str = "ts_match_vq";

/// The function behind `||`.
pub const CONCAT: &str = "tsvector_concat";
/// The functions that return a `tsvector`.
pub const VECTOR_FUNCTIONS: [&str; 4] = [TO_VECTOR, "tsvectorin", "setweight", CONCAT];

/// The overload of `length` that counts lexemes.
pub static LENGTH: Function = Function::new("tsvector_length", &[Text], INT, |call| {
    Ok(Datum::Integer(vector(call, 0)?.lexeme_count() as i64))
});

const FLOAT: Returns = Returns::Fixed(Type::Of(kalam_link_core::DataType::Float));

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("tsvectorin", &[Text], TEXT, |call| {
        Ok(text(&vector(call, 0)?))
    }),
    with_configuration(TO_VECTOR, to_vector),
    with_configuration("to_tsquery", |call| {
        analyze(call, |configuration, text| {
            Ok(Query::with_operators(configuration, text)?.to_string())
        })
    }),
    with_configuration("plainto_tsquery", |call| {
        analyze(call, |configuration, text| {
            Ok(Query::all_words(configuration, text)?.to_string())
        })
    }),
    with_configuration("phraseto_tsquery", |call| {
        analyze(call, |configuration, text| {
            Ok(Query::phrase(configuration, text)?.to_string())
        })
    }),
    with_configuration("websearch_to_tsquery", |call| {
        analyze(call, |configuration, text| {
            Ok(Query::web_search(configuration, text)?.to_string())
        })
    }),
    Function::new("tsqueryin", &[Text], TEXT, |call| {
        Ok(text(&query(call, 0)?))
    }),
    Function::new("tsquery_and", &[Text, Text], TEXT, |call| {
        combine(call, Query::and)
    }),
    Function::new("tsquery_or", &[Text, Text], TEXT, |call| {
        combine(call, Query::or)
    }),
    Function::new("setweight", &[Text, Text], TEXT, |call| {
        Ok(text(&vector(call, 0)?.with_weight(call.text(1)?)?))
    }),
    Function::new(CONCAT, &[Text, Text], TEXT, |call| {
        Ok(text(&vector(call, 0)?.followed_by(vector(call, 1)?)))
    }),
    Function::new(MATCH, &[Text, Text], BOOLEAN, |call| {
        let (vector, query) = operands(call)?;
        let spend = |work: usize| call.spend(work);
        let passage = Passage::whole(&vector, &spend);
        query.matches(&passage).map(Datum::Boolean)
    }),
    Function::new("ts_rank", &[Text, Text, Integer], FLOAT, |call| {
        score(call, rank::by_frequency)
    })
    .optional(1),
    Function::new("ts_rank_cd", &[Text, Text, Integer], FLOAT, |call| {
        score(call, rank::by_cover_density)
    })
    .optional(1),
];

/// A ranking function. Its last argument charges for work.
type Ranking = fn(&Vector, &Query, i64, &dyn Fn(usize) -> Result<(), Error>) -> Result<f32, Error>;

pub fn is_function(name: &str) -> bool {
    FUNCTIONS.iter().any(|function| function.name() == name)
}

/// Returns the analyzer that finds the lexemes of `to_tsvector` with a configuration, or with the default one.
#[must_use]
pub fn analyzer(configuration: Option<&str>) -> Option<Analyzer> {
    Some(
        match configuration
            .map_or(Ok(Dictionary::default()), str::parse)
            .ok()?
        {
            Dictionary::Simple => Analyzer::SimpleLexemes,
            Dictionary::English => Analyzer::EnglishLexemes,
        },
    )
}

/// Returns a superset of the strings that match a `tsquery`, unless that would be all strings.
#[must_use]
pub fn matching_documents(query: &str, analyzer: Analyzer) -> Option<AllowedValues> {
    // The number of lists that get the prefixes. Omitting a list only admits more strings.
    const LISTS_MAX: usize = 8;
    let query = Query::parse(query).ok()?;
    let (mut lists, prefixes) = (query.required_terms(), older_lexemes::host_prefixes(&query));
    if !prefixes.is_empty() {
        lists.truncate(LISTS_MAX);
        for list in &mut lists {
            list.extend(prefixes.iter().map(Term::in_index));
        }
    }
    Some(AllowedValues::Matches(
        TextQuery::of_lexemes(analyzer, lists)?.into(),
    ))
}

/// Returns the output format of a `tsvector`.
pub(crate) fn normalize_vector(text: &str) -> Result<String, Error> {
    Ok(parse_vector(text)?.to_string())
}

fn parse_vector(text: &str) -> Result<Vector, Error> {
    Vector::parse(text).ok_or_else(|| {
        Error::argument("the value is not a tsvector: convert a string with to_tsvector()")
    })
}

const fn with_configuration(name: &'static str, body: Body) -> Function {
    Function::new(name, &[Text, Text], TEXT, body).optional(1)
}

/// Reads the arguments `([configuration,] text)`.
fn configured_text<'a>(call: &Call<'a>) -> Result<(Configuration, &'a str), Error> {
    let (dictionary, input) = match call.optional(1, Call::text)? {
        Some(input) => (call.text(0)?.parse()?, input),
        None => (Dictionary::default(), call.text(0)?),
    };
    call.spend(input.len().saturating_mul(ANALYSIS_COST))?;
    Ok((
        Configuration {
            dictionary,
            version: AnalyzerVersion::V3,
        },
        input,
    ))
}

fn analyze<'a>(
    call: &Call<'a>,
    convert: fn(Configuration, &str) -> Result<String, Error>,
) -> Result<Datum<'a>, Error> {
    let (configuration, input) = configured_text(call)?;
    Ok(Datum::Text(convert(configuration, input)?.into()))
}

fn to_vector<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (configuration, input) = configured_text(call)?;
    let last = call.arguments.len() - 1;
    let mut vector = Vector::default();
    if matches!(call.arguments[last], Datum::Json(_)) {
        let (mut offset, mut with_stop_words) = (0, configuration);
        with_stop_words.dictionary = Dictionary::Simple;
        for_each_string(call, &call.json(last)?, |string| {
            // An unused position after a string keeps a phrase from matching across two of them.
            let gap = u16::from(vector.add_text(configuration, string, offset));
            let words = with_stop_words
                .lexemes(string)
                .pop()
                .map_or(0, |(_, position)| position);
            offset = POSITION_MAX.min(offset + words + gap);
        })?;
    } else {
        vector.add_text(configuration, input, 0);
    }
    Ok(text(&vector))
}

fn combine<'a>(call: &Call<'a>, operator: fn(Query, Query) -> Query) -> Result<Datum<'a>, Error> {
    Ok(text(&operator(query(call, 0)?, query(call, 1)?)))
}

fn score<'a>(call: &Call<'a>, ranking: Ranking) -> Result<Datum<'a>, Error> {
    let ((vector, query), normalization) = (
        operands(call)?,
        call.optional(2, Call::integer)?.unwrap_or(0),
    );
    ranking(&vector, &query, normalization, &|work| call.spend(work)).map(Datum::Float)
}

fn operands(call: &Call<'_>) -> Result<(Vector, Query), Error> {
    let (vector, query) = (vector(call, 0)?, query(call, 1)?);
    older_lexemes::adapt(vector, query, &|work| call.spend(work))
}

fn query(call: &Call<'_>, index: usize) -> Result<Query, Error> {
    call.spend(call.text(index)?.len().saturating_mul(ANALYSIS_COST))?;
    Query::parse(call.text(index)?)
}

fn vector(call: &Call<'_>, index: usize) -> Result<Vector, Error> {
    call.spend(call.text(index)?.len())?;
    parse_vector(call.text(index)?)
}

fn text(value: &impl ToString) -> Datum<'static> {
    Datum::Text(value.to_string().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::library::{PatternCache, Resources, named};
    use crate::scan_budget::ScanBudget;

    #[test]
    fn work_that_grows_with_both_operands_exhausts_the_budget() {
        let (dictionary, version) = (Dictionary::Simple, AnalyzerVersion::CURRENT);
        let mut document = Vector::default();
        document.add_text(
            Configuration {
                dictionary,
                version,
            },
            &"cat dog ".repeat(250),
            0,
        );
        for (function, part, budget) in [
            ("ts_rank_cd", "cat & dog", 4 << 20),
            ("ts_rank_cd", "cat <-> dog", 4 << 20),
            (MATCH, "cat <-> cat", 1 << 20),
        ] {
            let run = |repeats: usize| {
                let query = vec![part; repeats].join(" | ");
                let arguments = [text(&document), text(&query)];
                let (budget, patterns) = (ScanBudget::new(budget), PatternCache::default());
                let resources = Resources::new(&budget, &patterns);
                named(function)
                    .evaluate(&arguments, Type::Unknown, resources)
                    .err()
            };
            assert!(run(1).is_none(), "{function}: {part}");
            assert!(
                matches!(run(100), Some(Error::TooMuchText)),
                "{function}: {part}"
            );
        }
    }
}
