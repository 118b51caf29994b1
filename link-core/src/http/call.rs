//! Builds the request that calls a function or procedure.

use serde_json::Value as Json;

use super::SqlRequest;
use crate::quote::{identifier, qualified};

impl SqlRequest {
    /// Creates a CALL of `routine`, which is `name` or `namespace.name`. Names are case-sensitive and have no quotes.
    ///
    /// `arguments` is an object of named arguments, or an array of positional ones. Any other value is the only argument.
    #[must_use]
    pub fn call(routine: &str, arguments: Json) -> Self {
        let name = match routine.split_once('.') {
            Some((namespace, name)) => qualified(namespace, name),
            None => identifier(routine),
        };
        let (names, params): (Vec<String>, Vec<Json>) = match arguments {
            Json::Object(named) => named.into_iter().unzip(),
            Json::Array(positional) => (Vec::new(), positional),
            only => (Vec::new(), vec![only]),
        };
        let places = (1..=params.len()).map(|number| match names.get(number - 1) {
            Some(name) => format!("{} => ${number}", identifier(name)),
            None => format!("${number}"),
        });
        Self {
            sql: format!("CALL {name}({})", Vec::from_iter(places).join(", ")),
            params: Some(params),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_are_quoted_and_values_are_parameters() {
        let named = SqlRequest::call("app.f(); --", json!({"a\"": "x"}));
        assert_eq!(named.sql, r#"CALL "app"."f(); --"("a""" => $1)"#);
        assert_eq!(named.params, Some(vec![json!("x")]));
        for (arguments, sql) in [
            (json!([1, null]), r#"CALL "f"($1, $2)"#),
            (json!(1), r#"CALL "f"($1)"#),
            (json!({}), r#"CALL "f"()"#),
        ] {
            assert_eq!(SqlRequest::call("f", arguments).sql, sql);
        }
    }
}
