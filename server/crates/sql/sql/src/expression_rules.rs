//! Finds the stored expressions that depend on [`ExpressionRules::Revised`], which an older server does not have.

use kalam_model::topic::ExpressionRules;
use kalam_model::{Policy, TableDef};

use crate::error::Error;
use crate::expr::{ColumnScope, Expr, compile_stored};
use crate::parse::{parse_expr, parse_expr_with};
use crate::stored_features::defaults_and_checks;

/// Returns the oldest rules under which a condition on the rows of `table` means the same as in a query.
#[must_use]
pub fn rules_of_condition(sql: &str, table: &TableDef) -> ExpressionRules {
    let parses_alike = parse_expr(sql) == parse_expr_with(sql, ExpressionRules::Original);
    match compile(sql, table, ExpressionRules::Revised) {
        Ok(expr) if parses_alike && !expr.is_revised() => ExpressionRules::Original,
        _ => ExpressionRules::Revised,
    }
}

/// Returns whether the original rules reject a default, a CHECK constraint or a top-level policy filter of the table.
pub(crate) fn table_needs_revised_rules(table: &TableDef) -> bool {
    let conditions = table.each_policy().flat_map(Policy::conditions);
    let filters = conditions.filter_map(|condition| Some(&condition.root.filter.as_ref()?.sql));
    defaults_and_checks(table).chain(filters).any(|sql| {
        compile(sql, table, ExpressionRules::Original).is_err()
            && compile(sql, table, ExpressionRules::Revised).is_ok()
    })
}

pub(crate) fn compile(sql: &str, table: &TableDef, rules: ExpressionRules) -> Result<Expr, Error> {
    let scope = ColumnScope::Table { table, alias: None };
    compile_stored(&parse_expr_with(sql, rules)?, &scope, rules)
}

#[cfg(test)]
mod tests {
    use kalam_link_core::{DataType, SeqId, Value};

    use super::*;
    use crate::parse::topic::bind_condition;
    use crate::testing::{column, table};

    /// Returns the result of a source's condition under the original and the revised rules, or `None` for an error.
    fn results(sql: &str) -> [Option<bool>; 2] {
        let table = TableDef {
            columns: vec![column("span", DataType::Text)],
            ..table()
        };
        let row = [Value::Text("01:00:00".to_owned())];
        let results = [ExpressionRules::Original, ExpressionRules::Revised].map(|rules| {
            bind_condition(sql, &table, rules)
                .ok()?
                .matches(&row, SeqId::ZERO)
                .ok()
        });
        assert_eq!(
            rules_of_condition(sql, &table).is_original(),
            results[0] == results[1],
            "{sql}"
        );
        results
    }

    #[test]
    fn i2_a_source_keeps_the_results_that_statements_have_corrected() {
        for sql in [
            "CAST(length(span)::FLOAT8 AS TEXT) = '8.0'",
            "1e20 || '' = '1e20'",
            "concat(1::REAL, length(span)::REAL) = '1.08.0'",
            "CASE WHEN span = '' THEN span ELSE 1e0 END = '1.0'",
            "('[1]'::JSON || '2') LIKE '[1]2'",
            "concat(span <> '') || concat_ws('', span = '') = 'truefalse'",
            "length(span)::FLOAT8 / 0 > 1",
            "isnan(sign('NaN'::FLOAT8))",
            "sqrt(2::REAL)::TEXT = '1.4142135'",
            "to_hex(-1) = 'ffffffffffffffff'",
            "to_char(2.5::FLOAT8, 'FM9') = '3'",
            r"regexp_replace(span, '0|01', '\&') = '\&1:00:00'",
            "regexp_replace(span, '.*', 'x', 'g') = 'x'",
        ] {
            assert_eq!(results(sql), [Some(true); 2], "{sql}");
        }
    }

    #[test]
    fn i2_a_source_rejects_the_values_that_older_servers_reject() {
        for sql in [
            "length(decode(' ' || left(span, 2), 'hex')) = 1",
            "(length(span) || '.5')::JSON::INT = 9",
            "'[]'::JSON #- ARRAY[span] IS NOT NULL",
        ] {
            assert_eq!(results(sql), [None; 2], "{sql}");
        }
    }

    #[test]
    fn i2_a_source_keeps_the_results_of_its_rules() {
        for (sql, original) in [
            ("span || 'x' <> '' AND 1 + 2 & 4 = 0", Some(true)),
            ("1 | 2 & 4 = 0", Some(false)),
            ("split_part('aaa', 'aa', -1) = 'a'", Some(false)),
            ("regexp_count('aaa', '^a', 2) = 0", Some(false)),
            (
                "extract(epoch FROM make_interval(1)) = 31557600",
                Some(false),
            ),
            ("1.5::REAL * 123456789 = 185185183.5", Some(false)),
            (r"X'78' = '\x78'", Some(false)),
            (r"X'78' = '\x78'::BYTEA", Some(false)),
            ("'0.000000000001'::NUMERIC > 0", Some(false)),
            ("span::INTERVAL = INTERVAL '1 hour'", None),
            ("span = ANY (ARRAY['01:00:00'])", None),
            ("date('2024-03-10') = '2024-03-10'", None),
        ] {
            assert_eq!(results(sql), [original, Some(true)], "{sql}");
        }
    }

    #[test]
    fn a_table_needs_the_revised_rules_only_for_new_syntax() {
        for (default, expected) in [("1 | 2 & 4", false), ("NOW() + '1 day'", true)] {
            let mut table = table();
            table.columns[0].default = Some(default.to_owned());
            assert_eq!(table_needs_revised_rules(&table), expected, "{default}");
        }
    }
}
