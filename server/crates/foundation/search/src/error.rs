//! Errors in the arguments of a search.

/// An invalid language or search query.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(
        "the text search configuration must be 'simple' or 'english': text_match() has other languages"
    )]
    UnknownConfiguration,
    #[error("unknown text search language: expected one of {known}")]
    UnknownLanguage { known: String },
    #[error("the search query has more than {max} {unit}")]
    QueryTooLong { max: usize, unit: &'static str },
}
