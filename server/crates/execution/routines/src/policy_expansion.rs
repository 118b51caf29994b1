//! Rewrites a policy's condition so that it needs no other definition. Each subquery gets the SELECT policies of its table,
//! [`inline_function`] replaces each call by the function's body, and [`nest_joins`] each join by nested subqueries.
//!
//! Every table gets a unique alias, and every column is qualified with that alias in the text that names it. No name can
//! therefore be captured when one text is placed inside another.

mod inline_function;
mod nest_joins;
mod simplify;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use kalam_engine::Catalog;
use kalam_model::policy::Condition;
use kalam_model::{
    AccessLevel, PolicyExpansion, PolicyPurpose, RoutineDef, SqlVersion, TableDef, TableId,
};
use kalam_model::{Caller, Namespace};
use kalam_policy::{ConditionUse, not_allowed};
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_sql::ast::{
    self, BinaryOperator, Expr, FunctionArg, Ident, ObjectName, Query, SelectItem, SetExpr,
    VisitorMut,
};
use kalam_sql::from_items;

use kalam_sql::query_shape::QueryShape;
use kalam_sql::statement::TableRef;
use kalam_sql::{PublicSchema, balanced, fold, walk};

use kalam_sql::sql_text::{identifier, qualified};

/// The maximum nesting of functions and of other tables' policies.
const DEPTH_MAX: usize = 16;

/// The maximum size of the texts that are added to a policy. Nested calls can double it at each level.
const ADDED_BYTES_MAX: usize = 256 << 10;

/// The state of expanding the conditions of one policy.
#[derive(Clone)]
pub struct Expander<'a> {
    caller: &'a Caller,
    namespace: &'a Namespace,
    catalog: &'a Catalog,
    pub used: PolicyExpansion,
    /// A table with a closed SELECT policy that the last expanded condition would include.
    pub closed_table: Option<TableId>,
    /// Whether every table counts as readable. The result shows which rows the subqueries ask for.
    pub ignores_policies: bool,
    /// The table of each alias in the result.
    aliases: BTreeMap<String, &'a TableDef>,
    /// The tables whose SELECT policies are being expanded, outermost first.
    open_tables: Vec<&'a TableId>,
    depth: usize,
    added_bytes: usize,
    trial: Option<Trial<'a>>,
}

/// An attempt to give a condition PostgreSQL's meaning.
#[derive(Clone, Copy)]
struct Trial<'a> {
    table: &'a TableId,
    has_recursed: bool,
}

/// The rewriting that a text gets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Qualifies only the names whose meaning could change later. The result is the policy's stored text.
    Qualify,
    BypassPolicies,
    ApplyPolicies,
    /// Applies policies, but no access levels.
    Auto,
    /// The mode of a stored policy with [`PolicyExpansion::is_recursive`].
    AutoUnlessRecursive,
}

/// A table whose columns a text can name.
struct VisibleTable<'a> {
    def: &'a TableDef,
    written_alias: Option<String>,
    alias: String,
}

/// A visitor that rewrites one text: a condition, or the body of a function.
struct Rewriter<'a, 'e> {
    expander: &'e mut Expander<'a>,
    mode: Mode,
    /// The tables in scope, outermost first.
    tables: Vec<VisibleTable<'a>>,
    /// The function whose body this is, with its expanded arguments.
    call: Option<(&'a RoutineDef, &'e [Expr])>,
    /// The addresses of the names before `=>`, which look like columns.
    argument_names: BTreeSet<usize>,
}

impl<'a> Expander<'a> {
    pub fn new(
        caller: &'a Caller,
        namespace: &'a Namespace,
        catalog: &'a Catalog,
        mode: &PolicyExpansion,
    ) -> Self {
        Self {
            caller,
            namespace,
            catalog,
            used: PolicyExpansion {
                security_invoker: mode.security_invoker,
                is_auto: mode.is_auto,
                is_recursive: mode.is_recursive,
                is_default: mode.is_default,
                ..PolicyExpansion::default()
            },
            aliases: BTreeMap::new(),
            open_tables: Vec::new(),
            closed_table: None,
            ignores_policies: false,
            depth: 0,
            added_bytes: 0,
            trial: None,
        }
    }

    /// Returns a condition on `table` that means the same in every namespace, and after a column is added.
    pub fn qualified(&mut self, table: &'a TableDef, condition: Expr) -> Result<Expr, Error> {
        self.condition(table, &table.id.name, condition, Mode::Qualify)
    }

    pub fn expanded(
        &mut self,
        table: &'a TableDef,
        condition: Expr,
        usage: ConditionUse,
    ) -> Result<Expr, Error> {
        self.closed_table = None;
        self.aliases = BTreeMap::from([(table.id.name.to_string(), table)]);
        self.open_tables = Vec::from_iter((usage == ConditionUse::Reads).then_some(&table.id));
        self.policy_condition(table, &table.id.name, condition, Mode::of(&self.used))
    }

    /// Like [`Self::condition`], but [`Mode::AutoUnlessRecursive`] bypasses all policies if PostgreSQL would report infinite recursion.
    fn policy_condition(
        &mut self,
        def: &'a TableDef,
        alias: &str,
        condition: Expr,
        mode: Mode,
    ) -> Result<Expr, Error> {
        if mode != Mode::AutoUnlessRecursive || self.trial.is_some() {
            return self.condition(def, alias, condition, mode);
        }
        let mut attempt = self.clone();
        attempt.trial = Some(Trial {
            table: &def.id,
            has_recursed: false,
        });
        let result = attempt.condition(def, alias, condition.clone(), mode);
        if !attempt.trial.take().is_some_and(|trial| trial.has_recursed) {
            *self = attempt;
            return result;
        }
        // A change to any of these tables can end the recursion.
        self.used.tables = attempt.used.tables;
        self.condition(def, alias, condition, Mode::BypassPolicies)
    }

    /// Returns whether expanding the SELECT policies of a table would recurse, and records that in the trial.
    fn recurses(&mut self, def: &TableDef) -> bool {
        let is_open = self.open_tables.contains(&&def.id);
        let Some(trial) = &mut self.trial else {
            return is_open;
        };
        // PostgreSQL also rejects a policy for writes that reads its own table, if a SELECT policy has a subquery.
        let mut conditions = def.conditions(PolicyPurpose::Read);
        trial.has_recursed = is_open
            || (*trial.table == def.id
                && conditions.any(|one| kalam_sql::code_pieces(&one.sql).1.contains(&"SELECT")));
        trial.has_recursed
    }

    fn condition(
        &mut self,
        def: &'a TableDef,
        alias: &str,
        condition: Expr,
        mode: Mode,
    ) -> Result<Expr, Error> {
        let table = VisibleTable {
            def,
            written_alias: None,
            alias: alias.to_owned(),
        };
        self.rewrite(condition, mode, vec![table], None)
    }

    fn rewrite(
        &mut self,
        mut text: Expr,
        mode: Mode,
        tables: Vec<VisibleTable<'a>>,
        call: Option<(&'a RoutineDef, &[Expr])>,
    ) -> Result<Expr, Error> {
        kalam_sql::Error::check_count(
            self.depth,
            DEPTH_MAX,
            "nested functions and policies in a condition",
        )?;
        self.count_bytes(&text)?;
        self.depth += 1;
        let mut rewriter = Rewriter {
            expander: self,
            mode,
            tables,
            call,
            argument_names: BTreeSet::new(),
        };
        let flow = walk::visit_mut(&mut text, &mut rewriter);
        self.depth -= 1;
        flow.break_value().map_or(Ok(text), Err)
    }

    fn count_bytes(&mut self, added: &Expr) -> Result<(), kalam_sql::Error> {
        self.added_bytes += added.to_string().len();
        kalam_sql::Error::check_count(
            self.added_bytes,
            ADDED_BYTES_MAX,
            "bytes in a policy with its functions and nested policies",
        )
    }

    /// Returns the conditions that a row must satisfy for a user to read it.
    fn read_conditions(
        &mut self,
        table: &VisibleTable<'a>,
        mode: Mode,
    ) -> Result<Vec<Expr>, Error> {
        if self.ignores_policies {
            return Ok(vec![nested(Expr::value(ast::Value::Boolean(true)))]);
        }
        let def = table.def;
        self.used.tables.insert(def.id.clone());
        if self.recurses(def) {
            return Err(kalam_sql::Error::invalid_with_hint(
                format!("infinite recursion in the SELECT policies of `{}`", def.id),
                "read the table in a SECURITY DEFINER function, or add WITH (security_invoker = false)",
            ).into());
        }
        self.open_tables.push(&def.id);
        let own_functions = self.used.functions.clone();
        let (mut required, mut permissive) = (Vec::new(), Vec::new());
        for policy in def.read_policies() {
            let list = if policy.is_restrictive {
                &mut required
            } else {
                &mut permissive
            };
            if let Some(using) = &policy.using {
                // A table that closes `using` is found in the expansion itself, because the stored one can be stale.
                if using.sql_version < SqlVersion::CURRENT
                    && self.catalog.change_in_filters(def, using).is_some()
                {
                    self.closed_table = Some(def.id.clone());
                    list.push(Expr::value(ast::Value::Boolean(false)));
                    continue;
                }
                let written = kalam_sql::parse_expr(&with_qualified_tables(using)?)?;
                let mode = Mode::of(&policy.expansion);
                list.push(nested(self.policy_condition(
                    def,
                    &table.alias,
                    written,
                    mode,
                )?));
            }
        }
        self.used.functions = own_functions;
        self.open_tables.pop();
        if permissive.is_empty() {
            let is_public = def.policies.is_none()
                && (mode != Mode::ApplyPolicies || def.options.access_level == AccessLevel::Public);
            permissive.push(Expr::value(ast::Value::Boolean(is_public)));
        }
        required.push(nested(balanced(permissive, &BinaryOperator::Or)));
        Ok(required)
    }
}

impl Mode {
    fn of(policy: &PolicyExpansion) -> Self {
        if policy.is_recursive {
            Self::AutoUnlessRecursive
        } else if policy.is_auto {
            Self::Auto
        } else if policy.is_invoker() {
            Self::ApplyPolicies
        } else {
            Self::BypassPolicies
        }
    }
}

impl VisibleTable<'_> {
    fn has_name(&self, qualifier: &[String]) -> bool {
        let id = &self.def.id;
        match (qualifier, self.written_alias.as_deref()) {
            ([name], alias) => name == alias.unwrap_or(&id.name),
            ([namespace, name], None) => namespace == id.namespace.as_str() && **name == *id.name,
            _ => false,
        }
    }
}

impl<'a> Rewriter<'a, '_> {
    /// Returns the namespace of a name with this qualifier. The names in a stored condition are already resolved.
    fn namespace(&self, qualifier: Option<&String>) -> String {
        match (qualifier, self.call) {
            (Some(name), Some((def, _))) if def.has_public_alias => {
                PublicSchema::Alias.resolve(name)
            }
            (Some(name), _) => name,
            (None, Some((def, _))) => def.body_namespace().as_str(),
            (None, None) => self.expander.namespace.as_str(),
        }
        .to_owned()
    }

    /// Returns the resolved qualifier of a column, and the column's name.
    fn split_name<'n>(&self, parts: &'n [Ident]) -> (Vec<String>, &'n Ident) {
        let (name, qualifier) = parts.split_last().expect("a name has a part");
        let mut qualifier = Vec::from_iter(qualifier.iter().map(fold));
        if let [namespace, _] = qualifier.as_mut_slice() {
            *namespace = self.namespace(Some(namespace));
        }
        (qualifier, name)
    }

    fn enter_query(&mut self, query: &mut Query) -> Result<(), Error> {
        if only_value(query).is_some_and(|value| !matches!(value, Expr::Subquery(_))) {
            return Ok(());
        }
        self.nest_joins(query)?;
        let tables = QueryShape::of(query).map_or_else(Vec::new, |shape| shape.tables);
        let ([(reference, written_alias)], SetExpr::Select(select)) =
            (tables.as_slice(), &mut *query.body)
        else {
            return Err(not_allowed(format!("the subquery ({query})")).into());
        };
        let mut table = self.visible_table(reference, written_alias.clone())?;
        let parts = from_items::table_parts(&mut select.from[0].relation);
        let alias = parts.map(|(name, alias, arguments)| {
            (*name, *arguments) = (object_name(&table.def.id), None);
            alias
        });
        if let Some(alias) = alias.filter(|_| self.mode != Mode::Qualify) {
            let aliases = &mut self.expander.aliases;
            while aliases.contains_key(&table.alias) {
                table.alias = format!("{}_{}", table.alias, aliases.len());
            }
            aliases.insert(table.alias.clone(), table.def);
            *alias = Some(from_items::alias(quoted(&table.alias)));
        }
        self.tables.push(table);
        Ok(())
    }

    fn visible_table(
        &self,
        reference: &TableRef,
        written_alias: Option<String>,
    ) -> Result<VisibleTable<'a>, Error> {
        let mut reference = reference.clone();
        reference.namespace = Some(self.namespace(reference.namespace.as_ref()));
        let Expander {
            caller,
            namespace,
            catalog,
            ..
        } = *self.expander;
        if let Some(view) =
            table_lookup::table_id(namespace, &reference).and_then(|id| catalog.view(&id))
        {
            return Err(Error::IsView {
                name: view.id.to_string(),
            });
        }
        let number = table_lookup::visible_table(catalog, caller, namespace, &reference)?
            .def
            .number;
        let table = self.expander.catalog.table_by_number(number);
        Ok(VisibleTable {
            def: &table.ok_or(Error::Conflict)?.def,
            alias: written_alias.clone().unwrap_or(reference.name),
            written_alias,
        })
    }

    fn leave_query(&mut self, query: &mut Query) -> Result<(), Error> {
        if let SetExpr::Select(select) = &mut *query.body
            && !select.from.is_empty()
            && let Some(table) = self.tables.pop()
            && !matches!(self.mode, Mode::Qualify | Mode::BypassPolicies)
        {
            let mut conditions = self.expander.read_conditions(&table, self.mode)?;
            conditions.extend(select.selection.take().map(nested));
            select.selection = Some(balanced(conditions, &BinaryOperator::And));
        }
        Ok(())
    }

    /// Returns the replacement of an expression whose operands are already rewritten.
    fn replacement(&mut self, expr: &mut Expr) -> Result<Option<Expr>, Error> {
        match expr {
            Expr::Identifier(name) => self.column(&[], name),
            Expr::CompoundIdentifier(parts) => {
                let (qualifier, name) = self.split_name(parts);
                self.column(&qualifier, name)
            }
            Expr::Function(function) => Ok(self
                .inline(function)?
                .or_else(|| simplify::claim_call(function).filter(|_| self.mode != Mode::Qualify))),
            _ if self.mode == Mode::Qualify => Ok(None),
            Expr::Value(ast::ValueWithSpan {
                value: ast::Value::Placeholder(name),
                ..
            }) => {
                let number = kalam_link_core::statements::parameter_number(name);
                self.argument(number.and_then(|number| number.checked_sub(1)))
            }
            // Policies for PostgreSQL often have `(SELECT auth.uid())`, which is evaluated only once there.
            Expr::Subquery(query) => Ok(only_value(query).cloned().map(nested)),
            // Only the inlining of `IN (SELECT f())` for a set of values produces this form.
            Expr::InSubquery { subquery, .. } => {
                if let Some(Expr::Subquery(body)) = only_value(subquery) {
                    *subquery = body.clone();
                }
                Ok(None)
            }
            _ => Ok(self.expander.simplified(expr)),
        }
    }

    fn column(&mut self, qualifier: &[String], written: &Ident) -> Result<Option<Expr>, Error> {
        let name = fold(written);
        let has_column =
            |table: &VisibleTable<'_>| name == "_seq" || table.def.column_index(&name).is_some();
        let found = self.tables.iter().rposition(|table| {
            table.has_name(qualifier) || (qualifier.is_empty() && has_column(table))
        });
        let argument = self.argument_position(qualifier, &name);
        let Some(at) = found.filter(|at| has_column(&self.tables[*at])) else {
            let column = [qualifier, std::slice::from_ref(&name)].concat().join(".");
            return Ok(Some(
                self.argument(argument)?
                    .ok_or(kalam_sql::Error::UnknownColumn { column })?,
            ));
        };
        if argument.is_some() {
            self.check_shadowing(&name)?;
        }
        let is_stable = !qualifier.is_empty() || at + 1 == self.tables.len();
        let parts = vec![quoted(&self.tables[at].alias), written.clone()];
        Ok((self.mode != Mode::Qualify || !is_stable).then_some(Expr::CompoundIdentifier(parts)))
    }
}

impl VisitorMut for Rewriter<'_, '_> {
    type Break = Error;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Error> {
        flow(self.enter_query(query))
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<Error> {
        flow(self.leave_query(query))
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        if let Expr::Exists { subquery, .. } = expr {
            flow(self.clear_joined_columns(subquery))?;
        }
        if let Expr::Function(ast::Function {
            args: ast::FunctionArguments::List(list),
            ..
        }) = expr
        {
            for argument in &list.args {
                if let FunctionArg::ExprNamed { name, .. } = argument {
                    self.argument_names.insert(std::ptr::from_ref(name).addr());
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        if !self.argument_names.remove(&std::ptr::from_mut(expr).addr())
            && let Some(new) = flow(self.replacement(expr))?
        {
            *expr = new;
        }
        ControlFlow::Continue(())
    }
}

fn flow<T>(result: Result<T, Error>) -> ControlFlow<Error, T> {
    result.map_or_else(ControlFlow::Break, ControlFlow::Continue)
}

/// Returns the value of `SELECT value`, if the query has no other clause.
fn only_value(query: &Query) -> Option<&Expr> {
    let [item @ (SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. })] =
        query.body.as_select()?.projection.as_slice()
    else {
        return None;
    };
    (query.to_string() == format!("SELECT {item}")).then_some(expr)
}

fn nested(expr: Expr) -> Expr {
    Expr::Nested(Box::new(expr))
}

fn quoted(name: &str) -> Ident {
    Ident::with_quote('"', name)
}

pub fn object_name(id: &TableId) -> ObjectName {
    let part = |name: &str| {
        if identifier(name) == name {
            Ident::new(name)
        } else {
            quoted(name)
        }
    };
    ObjectName::from(vec![part(id.namespace.as_str()), part(&id.name)])
}

/// Returns the text of a condition. The tables of a basic condition are stored as written, relative to the namespace of
/// the creating request.
pub fn with_qualified_tables(condition: &Condition) -> Result<String, Error> {
    if condition.needs_format_9 {
        return Ok(condition.sql.clone());
    }
    let mut expr = kalam_sql::parse_expr(&condition.sql)?;
    let mut queries = condition.member_queries();
    let _: ControlFlow<()> = walk::relations_mut(&mut expr, |relation| {
        if let Some(query) = queries.next() {
            // An unquoted `Ident` is printed as it is, so it can hold a name that is already quoted.
            *relation = ObjectName::from(vec![Ident::new(qualified(&query.table_id))]);
        }
        ControlFlow::Continue(())
    });
    Ok(kalam_sql::canonical(&expr))
}
