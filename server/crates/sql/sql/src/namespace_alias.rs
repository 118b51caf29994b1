//! Resolves PostgreSQL's default schema `public` to the namespace `default` while a statement is parsed.
//!
//! Only the grammar shows whether a name is a namespace, or a table or column that is also called `public`. Everything after
//! the parser sees the real name, so a stored view keeps its meaning if a namespace `public` is created later.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use kalam_link_core::quote;
use kalam_model::object_name::DEFAULT_NAMESPACE;
use sqlparser::ast::{
    self, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectName, ObjectNamePart,
    SelectItem, SelectItemQualifiedWildcardKind, TableFactor, Value, VisitMut, VisitorMut,
};
use sqlparser::tokenizer::{Location, Span};

use crate::enum_names::written_name;
use crate::parse::all_users::{is_all_users, name_argument};
use crate::statement::Statement;
use crate::text_search_call::is_text_search;
use crate::token_reader::fold;
use crate::walk;

/// The alias of the default namespace, which applies while no namespace has this name.
pub const PUBLIC_SCHEMA: &str = "public";

/// The meaning of the namespace name `public`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PublicSchema {
    Alias,
    /// An ordinary name, because such a namespace exists or the text has been resolved already.
    Literal,
}

impl PublicSchema {
    /// Returns the real name of a namespace.
    #[must_use]
    pub fn resolve(self, name: &str) -> &str {
        if self.is_alias(name) {
            DEFAULT_NAMESPACE
        } else {
            name
        }
    }

    /// Returns the meaning for the rest of a request, which runs only if `statement` succeeds.
    pub(crate) fn after(self, statement: &Statement) -> Self {
        match statement {
            Statement::CreateNamespace { name, .. } if name == PUBLIC_SCHEMA => Self::Literal,
            Statement::DropNamespace { name, .. } if name == PUBLIC_SCHEMA => Self::Alias,
            Statement::ExecuteAs { statement, .. } => self.after(statement),
            _ => self,
        }
    }

    fn is_alias(self, name: &str) -> bool {
        self == Self::Alias && name == PUBLIC_SCHEMA
    }
}

/// The resolution of the alias in one statement.
pub(crate) struct AliasResolver {
    public: PublicSchema,
    /// The end and the new text of each resolved token, by its start.
    resolved: BTreeMap<Location, (Location, String)>,
}

impl AliasResolver {
    pub const fn new(public: PublicSchema) -> Self {
        Self {
            public,
            resolved: BTreeMap::new(),
        }
    }

    /// Returns the real name of the namespace that is written at `span`.
    pub fn namespace(&mut self, name: String, span: Span) -> String {
        if !self.public.is_alias(&name) {
            return name;
        }
        self.record(span, quote::identifier(DEFAULT_NAMESPACE));
        DEFAULT_NAMESPACE.to_owned()
    }

    /// Resolves the names in a syntax tree.
    pub fn tree(&mut self, tree: &mut impl VisitMut) {
        if self.public == PublicSchema::Alias {
            let _ = walk::visit_mut(tree, self);
        }
    }

    /// Resolves the name of an enum type.
    pub fn data_type(&mut self, written: &mut ast::DataType) {
        let is_enum = written_name(written).is_some();
        match written {
            ast::DataType::Custom(name, _) if is_enum => self.table(name),
            ast::DataType::Array(
                ast::ArrayElemTypeDef::SquareBracket(element, _)
                | ast::ArrayElemTypeDef::Qualified(element, _),
            ) => self.data_type(element),
            _ => {}
        }
    }

    /// Returns the statement's text with the real names, or `None` if it has no alias.
    pub fn resolved_text(&self, text: &str) -> Option<String> {
        if self.resolved.is_empty() {
            return None;
        }
        let mut at = Location::new(1, 1);
        let (mut resolved, mut copy_from) = (String::new(), at);
        for c in text.chars() {
            if let Some((end, token)) = self.resolved.get(&at) {
                resolved.push_str(token);
                copy_from = *end;
            } else if at >= copy_from {
                resolved.push(c);
            }
            at = match c {
                '\n' => Location::new(at.line + 1, 1),
                _ => Location::new(at.line, at.column + 1),
            };
        }
        Some(resolved)
    }

    fn record(&mut self, span: Span, token: String) {
        self.resolved.insert(span.start, (span.end, token));
    }

    fn qualifier(&mut self, ident: &mut Ident) {
        let name = fold(ident);
        if self.public.is_alias(&name) {
            ident.value = self.namespace(name, ident.span);
            ident.quote_style = Some('"');
        }
    }

    fn table(&mut self, name: &mut ObjectName) {
        if let [ObjectNamePart::Identifier(namespace), _] = name.0.as_mut_slice() {
            self.qualifier(namespace);
        }
    }

    fn wildcards(&mut self, items: &mut [SelectItem]) {
        for item in items {
            if let SelectItem::QualifiedWildcard(
                SelectItemQualifiedWildcardKind::ObjectName(table),
                _,
            ) = item
            {
                self.table(table);
            }
        }
    }
}

impl VisitorMut for AliasResolver {
    type Break = ();

    fn pre_visit_relation(&mut self, table: &mut ObjectName) -> ControlFlow<()> {
        self.table(table);
        ControlFlow::Continue(())
    }

    /// Resolves the table that a table function takes as a string.
    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table {
            name,
            args: Some(args),
            ..
        } = factor
            && (is_all_users(name) || is_text_search(name))
            && let Some(argument) = args.args.first_mut()
            && let Some(table) = name_argument(argument)
            && table.namespace.as_deref() == Some(PUBLIC_SCHEMA)
            && let FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(string))) = argument
        {
            let quoted = quote::identifier(&table.name);
            string.value = Value::SingleQuotedString(format!("{DEFAULT_NAMESPACE}.{quoted}"));
            self.record(string.span, string.value.to_string());
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut ast::Select) -> ControlFlow<()> {
        self.wildcards(&mut select.projection);
        ControlFlow::Continue(())
    }

    fn pre_visit_statement(&mut self, write: &mut ast::Statement) -> ControlFlow<()> {
        if let ast::Statement::Insert(ast::Insert { returning, .. })
        | ast::Statement::Update(ast::Update { returning, .. })
        | ast::Statement::Delete(ast::Delete { returning, .. }) = write
        {
            self.wildcards(returning.as_deref_mut().unwrap_or_default());
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match expr {
            Expr::CompoundIdentifier(parts) if parts.len() > 2 => self.qualifier(&mut parts[0]),
            Expr::QualifiedWildcard(table, _) => self.table(table),
            Expr::Cast { data_type, .. } => self.data_type(data_type),
            Expr::Function(ast::Function {
                name,
                args: FunctionArguments::List(list),
                ..
            }) => {
                self.table(name);
                for argument in &mut list.args {
                    if let FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(table)) =
                        argument
                    {
                        self.table(table);
                    }
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::{parse, parse_with};

    #[test]
    fn only_namespaces_are_resolved_in_the_tree_and_in_the_text() {
        for template in [
            "SELECT 'é public.t',\n @.t.* FROM @ . \"t\", @/* . */.u",
            "SELECT @.t.public, count(@.t.*) FROM @.t, @.u public WHERE public.id = 1",
            "SELECT public.id, extract(year FROM public.at) FROM t public",
            "SELECT app.public.id FROM app.public, republic.t, \"Public\".t",
            "INSERT INTO @.t (public) SELECT 1 FROM @.u RETURNING @.t.*",
            "WITH x AS (SELECT 1) DELETE FROM @.t LIMIT 1 RETURNING @.t.id",
            "CREATE POLICY p ON @.t USING (id IN (SELECT id FROM @.u WHERE public = current_user))",
            "CREATE INDEX ON @.t (public)",
            "COMMENT ON COLUMN @.t.public IS 'x'",
            "COMMENT ON COLUMN public.id IS 'x'",
            "CREATE SCHEMA IF NOT EXISTS @",
            "CREATE NAMESPACE public",
            "DROP NAMESPACE public",
        ] {
            let expected = template.replace('@', "\"default\"");
            for alias in ["PUBLIC", "\"public\""] {
                let sql = template.replace('@', alias);
                let parsed = parse_with(&sql, &[], PublicSchema::Alias)
                    .expect(&sql)
                    .remove(0);
                assert_eq!(parsed.text(&sql), expected);
                assert_eq!(parsed.statement, parse(&expected).unwrap()[0].statement);
            }
        }
    }
}
