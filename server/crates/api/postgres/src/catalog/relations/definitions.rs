//! Prints indexes, constraints and defaults in PostgreSQL's format, which clients parse.

use kalam_link_core::quote::{literal, postgres_identifier};
use kalam_link_core::statements::{Piece, pieces};
use kalam_model::OnDelete;
use sqlparser::ast::Expr;

use super::{Attribute, Catalog, Index, Oid, Relation, Rule};
use crate::catalog::types;
use crate::protocol::values::array::quote_element;

/// The `pretty` argument of the `pg_get_*def` functions.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Style {
    Plain,
    /// Omits redundant parentheses and schema names.
    Pretty,
}

impl Index {
    /// Returns the expression of a key, counting from 1.
    pub(crate) fn expression(&self, number: i64) -> Option<String> {
        let position = usize::try_from(number).ok()?.checked_sub(1)?;
        self.declared
            .as_ref()?
            .keys
            .get(position)?
            .expression
            .clone()
    }

    /// Returns the oid of the method in `pg_am`.
    pub(super) fn method_oid(&self) -> Oid {
        match self
            .declared
            .as_ref()
            .map_or(self.method.name(), |declared| &declared.method)
        {
            "hash" => 405,
            "gist" => 783,
            "gin" => 2_742,
            "brin" => 3_580,
            "spgist" => 4_000,
            "fulltext" => 16_001,
            "vector" => 16_002,
            "hnsw" => 16_011,
            "ivfflat" => 16_012,
            _ => 403,
        }
    }
}

impl Catalog<'_> {
    pub(crate) fn index_definition(
        &self,
        relation: &Relation<'_>,
        index: &Index,
        style: Style,
    ) -> String {
        let table = match style {
            Style::Plain => self.relations[&index.table].qualified_name(),
            Style::Pretty => self.shortest_name(index.table).unwrap_or_default(),
        };
        let columns = relation.attributes.iter().zip(&index.descending);
        let columns = columns.map(|(column, is_descending)| {
            postgres_identifier(column.name) + if *is_descending { " DESC" } else { "" }
        });
        let options = index
            .method
            .analyzer()
            .map(|analyzer| format!(" WITH (language='{}')", analyzer.language()));
        let include = match &index.columns[index.descending.len()..] {
            [] => String::new(),
            numbers => format!(" INCLUDE ({})", self.column_list(index.table, numbers)),
        };
        let rest = match &index.declared {
            Some(declared) => declared.to_sql(postgres_identifier, &include),
            None => format!(
                "USING {} ({}){include}{}",
                index.method.name(),
                Vec::from_iter(columns).join(", "),
                options.unwrap_or_default()
            ),
        };
        format!(
            "CREATE {}INDEX {} ON {table} {rest}",
            if index.is_unique { "UNIQUE " } else { "" },
            postgres_identifier(&relation.name),
        )
    }

    pub(crate) fn constraint_definition(&self, oid: Oid, style: Style) -> Option<String> {
        let constraint = self.constraints.get(&oid)?;
        let columns = self.column_list(constraint.table, &constraint.columns);
        let text = match &constraint.rule {
            Rule::PrimaryKey { .. } => format!("PRIMARY KEY ({columns})"),
            Rule::Unique { .. } => format!("UNIQUE ({columns})"),
            Rule::Check(sql) if style == Style::Pretty => format!("CHECK ({sql})"),
            Rule::Check(sql) => format!("CHECK (({sql}))"),
            Rule::ForeignKey {
                key,
                parent,
                parent_columns,
                set_null_columns,
                ..
            } => {
                let mut text = format!(
                    "FOREIGN KEY ({columns}) REFERENCES {}({})",
                    self.shortest_name(*parent)?,
                    self.column_list(*parent, parent_columns)
                );
                if let Some(action) = &key.on_update {
                    text += &format!(" ON UPDATE {}", action.as_str());
                }
                if key.on_delete != OnDelete::NoAction {
                    text += &format!(" ON DELETE {}", key.on_delete.as_str());
                }
                if let Some(columns) = set_null_columns {
                    text += &format!(" ({})", self.column_list(constraint.table, columns));
                }
                text.extend(
                    key.deferral
                        .map(|deferral| format!(" {}", deferral.as_str())),
                );
                text
            }
        };
        Some(
            text + if constraint.is_valid {
                ""
            } else {
                " NOT VALID"
            },
        )
    }

    /// Returns a column's default. A string and a call without arguments get PostgreSQL's spelling.
    pub(super) fn default_definition(&self, attribute: &Attribute<'_>) -> Option<String> {
        if attribute.identity.is_some() {
            return None;
        }
        if let Some(sequence) = attribute.sequence {
            return Some(format!(
                "nextval('{}'::regclass)",
                self.shortest_name(sequence)?
            ));
        }
        if let Some(sql) = attribute.column?.generation() {
            return Some(sql.to_owned());
        }
        let sql = attribute.column?.default.as_deref()?;
        Some(match Vec::from_iter(pieces(sql).take(4)).as_slice() {
            [(Piece::String, _), ..] => self
                .typed_string(sql, attribute)
                .unwrap_or_else(|| sql.to_owned()),
            [(Piece::Word, _), (_, "("), (_, ")")] => sql.to_ascii_lowercase(),
            _ => sql.to_owned(),
        })
    }

    /// Prints a string, which can have a cast to the column's declared type, with the name of that type.
    fn typed_string(&self, sql: &str, attribute: &Attribute<'_>) -> Option<String> {
        let operand = match kalam_sql::parse_expr(sql).ok()? {
            Expr::Cast { expr, .. } if attribute.column?.declared.is_some() => *expr,
            other => other,
        };
        let Expr::Value(string) = operand else {
            return None;
        };
        let mut text = string.into_string()?;
        if types::element(&attribute.pg_type).is_some() {
            let items = kalam_sql::parse_array_literal(&text, usize::MAX)
                .ok()?
                .into_iter();
            let items = items.map(|item| {
                item.into_string()
                    .map_or_else(|| "NULL".to_owned(), |one| quote_element(&one))
            });
            text = format!("{{{}}}", Vec::from_iter(items).join(","));
        }
        Some(format!(
            "{}::{}",
            literal(&text),
            self.format_type(attribute.pg_type.oid().into(), -1)?
        ))
    }

    pub(super) fn column_list(&self, table: Oid, numbers: &[i64]) -> String {
        let attributes = numbers
            .iter()
            .filter_map(|number| self.relations[&table].attribute(*number));
        Vec::from_iter(attributes.map(|one| postgres_identifier(one.name))).join(", ")
    }
}
