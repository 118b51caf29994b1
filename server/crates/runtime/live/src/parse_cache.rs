//! Caches parsed subscriptions by SQL text, because all clients of an application send the same few queries.

use std::sync::Arc;

use kalam_sql::{Error, LiveSelect, PublicSchema, Subscription};
use quick_cache::sync::Cache;

/// These two limits bound the memory of the syntax trees.
const ENTRIES_MAX: usize = 256;
const SQL_BYTES_MAX: usize = 1_024;

/// An entry holds no table definition, parameter or user, so all callers share it.
pub(crate) struct ParseCache(Cache<(PublicSchema, Box<str>), Arc<Subscription>>);

impl ParseCache {
    pub(crate) fn new() -> Self {
        Self(Cache::new(ENTRIES_MAX))
    }

    /// Parses a query that is evaluated one row at a time.
    pub(crate) fn parse(
        &self,
        sql: &str,
        public: PublicSchema,
    ) -> Result<Arc<Subscription>, Error> {
        let parse = || Ok(Arc::new(LiveSelect::parse(sql, public)?.row_by_row()?));
        if sql.len() > SQL_BYTES_MAX {
            return parse();
        }
        self.0.get_or_insert_with(&(public, sql.into()), parse)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_query_is_parsed_once_for_each_meaning_of_public() {
        let cache = ParseCache::new();
        let parse = |sql: &str, public| cache.parse(sql, public).unwrap();
        let sql = "SELECT * FROM public.notes WHERE id = $1";
        let first = parse(sql, PublicSchema::Alias);
        assert!(Arc::ptr_eq(&first, &parse(sql, PublicSchema::Alias)));
        assert_eq!(first.table.namespace.as_deref(), Some("default"));
        let literal = parse(sql, PublicSchema::Literal);
        assert_eq!(literal.table.namespace.as_deref(), Some("public"));

        let long = format!("{sql}{}", " ".repeat(SQL_BYTES_MAX));
        assert_eq!(parse(&long, PublicSchema::Alias), first);
        assert!(cache.parse("SELECT FROM", PublicSchema::Alias).is_err());
        assert_eq!(cache.0.len(), 2);
    }
}
