//! Prints indexes, constraints and defaults in PostgreSQL's format, which clients parse.

use kalam_link_core::quote::postgres_identifier;
use kalam_link_core::statements::{Piece, pieces};
use kalam_model::OnDelete;

use super::{Attribute, Catalog, Index, Oid, Relation, Rule};
use crate::catalog::types;

/// The `pretty` argument of the `pg_get_*def` functions.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Style {
    Plain,
    /// Omits redundant parentheses and schema names.
    Pretty,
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
        format!(
            "CREATE {}INDEX {} ON {table} USING {} ({}){include}{}",
            if index.is_unique { "UNIQUE " } else { "" },
            postgres_identifier(&relation.name),
            index.method.name(),
            Vec::from_iter(columns).join(", "),
            options.unwrap_or_default()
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
            } => {
                let mut text = format!(
                    "FOREIGN KEY ({columns}) REFERENCES {}({})",
                    self.shortest_name(*parent)?,
                    self.column_list(*parent, parent_columns)
                );
                if key.on_delete != OnDelete::NoAction {
                    text += &format!(" ON DELETE {}", key.on_delete.as_str());
                }
                if let Some(columns) = set_null_columns {
                    text += &format!(" ({})", self.column_list(constraint.table, columns));
                }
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
        if let Some(sequence) = attribute.sequence {
            return Some(format!(
                "nextval('{}'::regclass)",
                self.shortest_name(sequence)?
            ));
        }
        let sql = attribute.column?.default.as_deref()?;
        Some(match Vec::from_iter(pieces(sql).take(4)).as_slice() {
            [(Piece::String, _)] => format!("{sql}::{}", types::name(&attribute.pg_type)),
            [(Piece::Word, _), (_, "("), (_, ")")] => sql.to_ascii_lowercase(),
            _ => sql.to_owned(),
        })
    }

    pub(super) fn column_list(&self, table: Oid, numbers: &[i64]) -> String {
        let attributes = numbers
            .iter()
            .filter_map(|number| self.relations[&table].attribute(*number));
        Vec::from_iter(attributes.map(|one| postgres_identifier(one.name))).join(", ")
    }
}
