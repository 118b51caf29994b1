//! Puts the new name of a table or column into stored SQL. It resolves the names of the SQL that a policy can contain, whose
//! subqueries read only tables.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::ControlFlow;

use kalam_engine::Catalog;
use kalam_model::{Namespace, Policy, RoutineDef, TableDef};
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_routines::policy_expansion::with_qualified_tables;
use kalam_sql::ast::{
    Expr, Function, FunctionArg, FunctionArguments, Ident, ObjectNamePart, Query, TableFactor,
    VisitorMut,
};
use kalam_sql::parse::call::parse_unchecked_query;
use kalam_sql::query_shape::plain_table;
use kalam_sql::sql_text::identifier;
use kalam_sql::{
    PublicSchema, code_pieces, column_identifier, fold, from_items, policy_renames, walk,
};

/// The rename of a table, or of one of its columns. For an added column, `from` equals `to`.
pub(super) struct NewName<'a> {
    /// The definitions before the rename.
    pub catalog: &'a Catalog,
    pub old: &'a TableDef,
    new: &'a TableDef,
    pub from: &'a str,
    pub to: &'a str,
}

/// A table whose columns a text can name.
struct VisibleTable<'a> {
    def: &'a TableDef,
    alias: Option<String>,
}

/// A visitor that rewrites one condition, or the body of one function.
struct Renamer<'a> {
    name: &'a NewName<'a>,
    function: Option<&'a RoutineDef>,
    /// Whether the renamed table gets its old name as an alias, so that qualifiers keep their meaning.
    needs_alias: bool,
    /// The condition's own table, if any, and then the tables of each enclosing subquery.
    scopes: Vec<Vec<VisibleTable<'a>>>,
    /// The addresses of the names before `=>`, which look like columns.
    argument_names: BTreeSet<usize>,
}

impl<'a> NewName<'a> {
    /// Returns `None` if two versions of a table use the same names.
    pub fn between(catalog: &'a Catalog, old: &'a TableDef, new: &'a TableDef) -> Option<Self> {
        let columns =
            (old.columns.iter()).filter_map(|own| Some((&*own.name, &*new.column(own.id)?.name)));
        let mut names = std::iter::once((&*old.id.name, &*new.id.name)).chain(columns);
        let (from, to) = names.find(|(from, to)| from != to)?;
        Some(Self {
            catalog,
            old,
            new,
            from,
            to,
        })
    }

    pub const fn of_added_column(
        catalog: &'a Catalog,
        old: &'a TableDef,
        new: &'a TableDef,
        column: &'a str,
    ) -> Self {
        Self {
            catalog,
            old,
            new,
            from: column,
            to: column,
        }
    }

    pub fn is_of_table(&self) -> bool {
        self.old.id != self.new.id
    }

    /// Returns a policy of `table` with the new name in its text and in its compiled form.
    pub fn in_policy(&self, table: &TableDef, policy: &Policy) -> Result<Policy, Error> {
        let mut policy = policy.clone();
        for condition in policy.using.iter_mut().chain(&mut policy.check) {
            if self.is_mentioned(&condition.sql)
                && let Some(sql) = self.in_condition(table, &with_qualified_tables(condition)?)?
            {
                condition.sql = sql;
            }
        }
        policy_renames::follow(&mut policy, table.number, self.old, self.new)?;
        Ok(policy)
    }

    /// Returns a condition on `table` with the new name, or `None` if it stays the same.
    pub fn in_condition(&self, table: &TableDef, sql: &str) -> Result<Option<String>, Error> {
        if !self.is_mentioned(sql) {
            return Ok(None);
        }
        let old = kalam_sql::parse_expr(sql)?;
        let (mut new, own) = (
            old.clone(),
            VisibleTable {
                def: table,
                alias: None,
            },
        );
        let _ = walk::visit_mut(&mut new, &mut Renamer::new(self, sql, vec![own], None));
        Ok((new != old).then(|| kalam_sql::canonical(&new)))
    }

    /// Returns the body of a function that consists of one SELECT with the new name, or `None` if it stays the same.
    pub fn in_function(&self, def: &RoutineDef) -> Result<Option<String>, Error> {
        if !self.is_mentioned(&def.body) {
            return Ok(None);
        }
        let (starts, pieces) = code_pieces(&def.body);
        let end = pieces.iter().position(|piece| *piece == ";");
        let sql = &def.body[..end.map_or(def.body.len(), |at| starts[at])];
        let old = parse_unchecked_query(sql)?;
        let mut new = old.clone();
        let _ = walk::visit_mut(
            &mut *new,
            &mut Renamer::new(self, sql, Vec::new(), Some(def)),
        );
        Ok((new != old).then(|| kalam_sql::canonical_query(&new)))
    }

    /// The new name counts too, because the rename can change what it refers to.
    fn is_mentioned(&self, sql: &str) -> bool {
        mentions(sql, self.from) || mentions(sql, self.to)
    }
}

pub(super) fn mentions(sql: &str, name: &str) -> bool {
    let (_, pieces) = code_pieces(sql);
    pieces.iter().any(|piece| is_name(piece, name))
}

/// Returns whether a lexical piece is the identifier `name`.
pub(super) fn is_name(piece: &str, name: &str) -> bool {
    match piece
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'))
    {
        Some(quoted) => quoted.replace("\"\"", "\"") == name,
        None => piece.to_ascii_lowercase() == name,
    }
}

impl VisibleTable<'_> {
    fn shown_name(&self) -> &str {
        self.alias.as_deref().unwrap_or(&self.def.id.name)
    }
}

impl<'a> Renamer<'a> {
    fn new(
        name: &'a NewName<'a>,
        sql: &str,
        own: Vec<VisibleTable<'a>>,
        function: Option<&'a RoutineDef>,
    ) -> Self {
        let (_, pieces) = code_pieces(sql);
        let is_qualifier = |pair: &[&str]| is_name(pair[0], name.from) && pair[1] == ".";
        Self {
            name,
            function,
            needs_alias: pieces.windows(2).any(is_qualifier)
                || pieces.iter().any(|piece| is_name(piece, name.to)),
            scopes: vec![own],
            argument_names: BTreeSet::new(),
        }
    }

    fn resolved_namespace(&self, written: &str) -> String {
        match self.function {
            Some(def) if def.has_public_alias => PublicSchema::Alias.resolve(written).to_owned(),
            _ => written.to_owned(),
        }
    }

    fn visible_table(&self, item: &TableFactor) -> Option<VisibleTable<'a>> {
        let (mut reference, alias) = plain_table(item, None)?;
        reference.namespace = reference.namespace.map(|own| self.resolved_namespace(&own));
        // The tables of a stored condition are qualified.
        let home: &Namespace = self
            .function
            .map_or(&self.name.old.id.namespace, RoutineDef::body_namespace);
        let table = self
            .name
            .catalog
            .table(&table_lookup::table_id(home, &reference)?)?;
        Some(VisibleTable {
            def: &table.def,
            alias,
        })
    }

    fn is_renamed(&self, table: &VisibleTable<'_>) -> bool {
        table.def.number == self.name.old.number
    }

    /// Returns the table of a column, and the position of its scope.
    fn resolve(&self, qualifier: &[Ident], column: &str) -> Option<(usize, &VisibleTable<'a>)> {
        let is_source = |table: &&VisibleTable<'a>| match qualifier {
            [] => table.def.column_index(column).is_some(),
            [name] => fold(name) == table.shown_name(),
            [namespace, name] => {
                table.alias.is_none()
                    && fold(name) == table.shown_name()
                    && self.resolved_namespace(&fold(namespace)) == table.def.id.namespace.as_str()
            }
            _ => false,
        };
        let mut scopes = self.scopes.iter().enumerate().rev();
        scopes.find_map(|(depth, tables)| Some((depth, tables.iter().find(is_source)?)))
    }

    /// Returns the new parts of a column reference after the table's rename.
    fn after_table_rename(&self, qualifier: &[Ident], column: &Ident) -> Option<Vec<Ident>> {
        let (depth, table) = self.resolve(qualifier, &fold(column))?;
        if qualifier.is_empty() || !self.is_renamed(table) || table.alias.is_some() {
            return None;
        }
        if depth > 0 {
            return Some(vec![ident(self.name.from), column.clone()]);
        }
        let mut parts = vec![ident(self.name.to), column.clone()];
        // A subquery's own table would otherwise capture the reference.
        if (self.scopes.iter().flatten()).any(|other| other.shown_name() == self.name.to) {
            parts.insert(0, ident(table.def.id.namespace.as_str()));
        }
        Some(parts)
    }

    /// Returns the new parts of a column reference after a column's rename. A name that would become ambiguous is qualified.
    fn after_column_rename(&self, qualifier: &[Ident], column: &Ident) -> Option<Vec<Ident>> {
        let (written, to) = (fold(column), self.name.to);
        let Some((depth, table)) = self.resolve(qualifier, &written) else {
            // A column takes precedence over an argument.
            let is_hidden = qualifier.is_empty()
                && written == to
                && self.scopes.iter().flatten().any(|own| self.is_renamed(own));
            let function = self.function.filter(|_| is_hidden)?;
            return Some(vec![ident(&function.id.name), column.clone()]);
        };
        let mut parts = qualifier.to_vec();
        let has_name =
            |own: &&VisibleTable<'a>| self.is_renamed(own) || own.def.column_index(to).is_some();
        if parts.is_empty()
            && self.scopes[depth..]
                .iter()
                .flatten()
                .filter(has_name)
                .count()
                > 1
        {
            parts.push(ident(table.shown_name()));
        }
        if self.is_renamed(table) && written == self.name.from {
            parts.push(column_identifier(to));
        } else if written == to {
            parts.push(column.clone());
        } else {
            return None;
        }
        Some(parts)
    }
}

impl VisitorMut for Renamer<'_> {
    type Break = Infallible;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Infallible> {
        let items = query
            .body
            .as_select()
            .into_iter()
            .flat_map(from_items::items);
        let tables = Vec::from_iter(items.filter_map(|item| self.visible_table(item)));
        self.scopes.push(tables);
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<Infallible> {
        self.scopes.pop();
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, item: &mut TableFactor) -> ControlFlow<Infallible> {
        if self.name.is_of_table()
            && self
                .visible_table(item)
                .is_some_and(|own| self.is_renamed(&own))
            && let Some((name, alias, _)) = from_items::table_parts(item)
        {
            name.0.pop();
            name.0.push(ObjectNamePart::Identifier(ident(self.name.to)));
            if self.needs_alias && alias.is_none() {
                *alias = Some(from_items::alias(ident(self.name.from)));
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Infallible> {
        let is_argument_name = self.argument_names.remove(&std::ptr::from_mut(expr).addr());
        let parts = match &*expr {
            Expr::Identifier(name) if !is_argument_name => std::slice::from_ref(name),
            Expr::CompoundIdentifier(parts) => parts.as_slice(),
            Expr::Function(Function {
                args: FunctionArguments::List(list),
                ..
            }) => {
                for argument in &list.args {
                    if let FunctionArg::ExprNamed { name, .. } = argument {
                        self.argument_names.insert(std::ptr::from_ref(name).addr());
                    }
                }
                &[]
            }
            _ => &[],
        };
        let new = parts.split_last().and_then(|(column, qualifier)| {
            if self.name.is_of_table() {
                self.after_table_rename(qualifier, column)
            } else {
                self.after_column_rename(qualifier, column)
            }
        });
        match new {
            Some(mut parts) if parts.len() == 1 => *expr = Expr::Identifier(parts.remove(0)),
            Some(parts) => *expr = Expr::CompoundIdentifier(parts),
            None => {}
        }
        ControlFlow::Continue(())
    }
}

fn ident(name: &str) -> Ident {
    if identifier(name) == name {
        Ident::new(name)
    } else {
        Ident::with_quote('"', name)
    }
}
