//! Checks a query against an allow-list of clauses, and rejects any other clause by name.
//!
//! This guarantees that the planner ignores no part of a query, and that a query reaches only the tables that the
//! caller can see. Every accepted node is destructured without `..`, so a field that a parser upgrade adds is a compile
//! error. A field that is bound to `_` is known to work.

mod deparsed;
mod expr;
pub(crate) mod rewrite;
mod subqueries;
mod text_search;

use std::ops::ControlFlow;

use kalam_model::object_name;
use sqlparser::ast::{
    Cte, Expr, Fetch, Function, GroupByExpr, Ident, Join, JoinConstraint, JoinOperator,
    LimitClause, NamedWindowDefinition, NamedWindowExpr, ObjectName, ObjectNamePart, OrderBy,
    OrderByExpr, OrderByKind, OrderByOptions, OrderBySort, Query, Select, SelectFlavor, SelectItem,
    SelectItemQualifiedWildcardKind, SetExpr, TableAlias, TableFactor, TableWithJoins, Value,
    ValueWithSpan, Values, Visit, VisitMut, Visitor, WildcardAdditionalOptions, With,
};

use crate::error::Error;
use crate::parse::all_users;
use crate::set_function::SetFunctionCall;
use crate::text_search_call::{self, TextSearchCall};
use crate::token_reader::fold;
use crate::tokenize::standard_syntax::volatile_function;
use crate::walk;
pub(crate) use expr::check_column;
use rewrite::{Namespaces, rewrite, rewrite_with};

/// The maximum number of tables, views and table functions that one statement reads.
///
/// A CTE's tables count once per reference, because a chain of CTEs that each reference the previous one twice doubles
/// the plan at every step.
pub const RELATIONS_MAX: usize = 256;

/// The functions that are allowed in FROM, apart from those of [`SetFunctionCall`].
const TABLE_FUNCTIONS: [&str; 3] = ["generate_series", "range", "unnest"];

/// Checks a whole query.
pub(crate) fn check_query(query: &mut Query) -> Result<(), Error> {
    rewrite(query)?;
    finish(walk::visit(query, &mut AllowlistCheck::default()))
}

/// Checks an expression outside of a query.
pub(crate) fn check_expr(expr: &mut Expr) -> Result<(), Error> {
    rewrite(expr)?;
    finish(walk::visit(expr, &mut AllowlistCheck::default()))
}

/// Like [`check_expr`], for an expression that can call routines. A call keeps its namespace if a routine can have its name.
pub(crate) fn check_expr_with_routines(expr: &mut Expr) -> Result<(), Error> {
    rewrite_with(expr, Namespaces::Kept)?;
    finish(walk::visit(expr, &mut AllowlistCheck::default()))
}

/// Checks a write and the WITH clause before it as one query, so that the limit on relations applies to both together.
pub(crate) fn check_write(
    with: &mut Option<With>,
    write: &mut (impl Visit + VisitMut),
) -> Result<(), Error> {
    rewrite(with)?;
    rewrite(write)?;
    let ctes = with.iter().flat_map(|with| &with.cte_tables);
    ctes.clone().try_for_each(check_cte)?;
    let mut check = AllowlistCheck {
        frames: vec![Frame {
            pending: ctes.map(|cte| fold(&cte.alias.name)).collect(),
            ..Frame::default()
        }],
    };
    finish(walk::visit(&*with, &mut check))?;
    finish(walk::visit(&*write, &mut check))
}

/// Checks the list after RETURNING.
pub(crate) fn check_returning(items: &mut [SelectItem]) -> Result<(), Error> {
    items.iter_mut().try_for_each(rewrite)?;
    items.iter().try_for_each(check_select_item)?;
    items
        .iter()
        .try_for_each(|item| finish(walk::visit(item, &mut AllowlistCheck::default())))
}

/// Checks that an expression has no columns, parameters or subqueries, so that it can be a column default.
pub(crate) fn check_constant(expr: &mut Expr) -> Result<(), Error> {
    check_expr_with_routines(expr)?;
    finish(walk::visit(expr, &mut ConstantCheck))
}

/// Checks that a query can be stored as a view: it has no parameters, and calls neither `all_users` nor `text_search`.
pub(crate) fn check_stored(query: &Query) -> Result<(), Error> {
    struct Stored;
    impl Visitor for Stored {
        type Break = Error;
        fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<Error> {
            flow(reject_with_hint(
                TextSearchCall::of(factor).is_some(),
                "`text_search` in a view",
                "filter with text_match, or call text_search in the query",
            ))?;
            flow(reject_with_hint(
                all_users::called_table(factor).is_some(),
                "`all_users` in a view",
                "a view shows each caller their own rows: call all_users in the query, or keep the query with SAVE QUERY",
            ))
        }
        fn pre_visit_value(&mut self, value: &ValueWithSpan) -> ControlFlow<Error> {
            match value.value {
                Value::Placeholder(_) => {
                    ControlFlow::Break(Error::invalid("a view cannot have parameters"))
                }
                _ => ControlFlow::Continue(()),
            }
        }
    }
    finish(walk::visit(query, &mut Stored))
}

pub(crate) fn finish(flow: ControlFlow<Error>) -> Result<(), Error> {
    flow.break_value().map_or(Ok(()), Err)
}

pub(crate) fn flow(result: Result<(), Error>) -> ControlFlow<Error> {
    result.map_or_else(ControlFlow::Break, ControlFlow::Continue)
}

/// Rejects `clause` if it is present.
pub(crate) fn reject_if(present: bool, clause: &str) -> Result<(), Error> {
    if present {
        Err(Error::unsupported(clause))
    } else {
        Ok(())
    }
}

fn reject_with_hint(present: bool, clause: &str, hint: &'static str) -> Result<(), Error> {
    if !present {
        return Ok(());
    }
    Err(Error::unsupported_with_hint(clause, hint))
}

/// A visitor that rejects everything that a column default cannot contain.
struct ConstantCheck;

impl Visitor for ConstantCheck {
    type Break = Error;

    fn pre_visit_query(&mut self, _: &Query) -> ControlFlow<Error> {
        ControlFlow::Break(Error::invalid("a default cannot contain a subquery"))
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Error> {
        flow(match expr {
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => Err(Error::invalid(format!(
                "a default must be constant, but `{expr}` is a column"
            ))),
            Expr::Function(Function {
                over: None,
                filter: None,
                ..
            }) => Ok(()),
            Expr::Function(function) => Err(Error::invalid(format!(
                "a default cannot use `{}` with OVER or FILTER",
                function.name
            ))),
            _ => Ok(()),
        })
    }

    fn pre_visit_value(&mut self, value: &ValueWithSpan) -> ControlFlow<Error> {
        match value.value {
            Value::Placeholder(_) => {
                ControlFlow::Break(Error::invalid("a default cannot have parameters"))
            }
            _ => ControlFlow::Continue(()),
        }
    }
}

/// The state of one query on the visitor's stack.
#[derive(Default)]
struct Frame {
    /// The names of the CTEs that have not been visited yet, in the order in which their queries are visited.
    pending: std::collections::VecDeque<String>,
    /// The final state of each CTE that has been visited.
    ctes: Vec<(String, Frame)>,
    relations: usize,
    /// A volatile function that the query calls, directly or through a CTE.
    volatile: Option<&'static str>,
    /// For a CTE, whether a query reads it.
    is_referenced: bool,
}

/// A visitor that applies the allow-list and counts relations.
#[derive(Default)]
struct AllowlistCheck {
    frames: Vec<Frame>,
}

impl Visitor for AllowlistCheck {
    type Break = Error;

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<Error> {
        let ctes = query.with.iter().flat_map(|with| &with.cte_tables);
        let pending = ctes.map(|cte| fold(&cte.alias.name)).collect();
        self.frames.push(Frame {
            pending,
            ..Frame::default()
        });
        flow(check_query_clauses(query))
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<Error> {
        let Some(done) = self.frames.pop() else {
            return ControlFlow::Continue(());
        };
        let Some(parent) = self.frames.last_mut() else {
            return ControlFlow::Continue(());
        };
        match parent.pending.pop_front() {
            Some(name) => parent.ctes.push((name, done)),
            None => {
                parent.relations = parent.relations.saturating_add(done.relations);
                parent.volatile = parent.volatile.or(done.volatile);
            }
        }
        flow(check_relations(parent.relations))
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<Error> {
        flow(check_select(select))
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<Error> {
        flow(check_table_factor(factor))?;
        let relations = match factor {
            TableFactor::Table { name, .. } => self.add_reference(name)?,
            TableFactor::Function { .. } | TableFactor::UNNEST { .. } => 1,
            _ => 0,
        };
        let Some(frame) = self.frames.last_mut() else {
            return ControlFlow::Continue(());
        };
        frame.relations = frame.relations.saturating_add(relations);
        flow(check_relations(frame.relations))
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Error> {
        if let (Expr::Function(function), Some(frame)) = (expr, self.frames.last_mut())
            && let Some(name) = single_part(&function.name)
        {
            frame.volatile = frame.volatile.or(volatile_function(&name.value));
        }
        flow(expr::check_node(expr))
    }

    fn pre_visit_value(&mut self, value: &ValueWithSpan) -> ControlFlow<Error> {
        flow(expr::check_value(&value.value))
    }

    fn pre_visit_statement(&mut self, _: &sqlparser::ast::Statement) -> ControlFlow<Error> {
        ControlFlow::Break(Error::unsupported(
            "a data-modifying statement inside a query",
        ))
    }
}

impl AllowlistCheck {
    /// Records a name in FROM, and returns the number of relations behind it. The planner evaluates a CTE once for each
    /// reference, so a second reference to a volatile CTE would see other values.
    fn add_reference(&mut self, name: &ObjectName) -> ControlFlow<Error, usize> {
        let name = single_part(name).map(fold);
        let mut known = self.frames.iter_mut().flat_map(|frame| &mut frame.ctes);
        let Some((name, cte)) = known.rfind(|(cte, _)| Some(cte) == name.as_ref()) else {
            return ControlFlow::Continue(1);
        };
        let (relations, volatile) = (cte.relations.max(1), cte.volatile);
        if let (Some(function), true) = (volatile, cte.is_referenced) {
            return ControlFlow::Break(Error::unsupported_with_hint(
                format!("a second reference to the CTE `{name}`, which calls `{function}`,"),
                "pass the value as a parameter, or generate it in an INSERT and read it from RETURNING",
            ));
        }
        cte.is_referenced = true;
        if let Some(frame) = self.frames.last_mut() {
            frame.volatile = frame.volatile.or(volatile);
        }
        ControlFlow::Continue(relations)
    }
}

fn check_relations(relations: usize) -> Result<(), Error> {
    let what = "tables in one query, counting each reference to a CTE";
    Error::check_count(relations, RELATIONS_MAX, what)
}

fn check_query_clauses(query: &Query) -> Result<(), Error> {
    let Query {
        with,
        body,
        order_by,
        limit_clause,
        fetch,
        locks,
        for_clause,
        settings,
        format_clause,
        pipe_operators,
    } = query;
    if let Some(with) = with {
        with.cte_tables.iter().try_for_each(check_cte)?;
    }
    check_body(body)?;
    if let Some(order_by) = order_by {
        check_order_by(order_by, body)?;
    }
    match limit_clause {
        None => {}
        Some(LimitClause::LimitOffset {
            limit: _,
            offset: _,
            limit_by,
        }) => reject_if(!limit_by.is_empty(), "LIMIT … BY")?,
        Some(LimitClause::OffsetCommaLimit { .. }) => {
            return Err(Error::unsupported_with_hint(
                "LIMIT offset, count",
                "use LIMIT count OFFSET offset",
            ));
        }
    }
    if let Some(Fetch { .. }) = fetch {
        return Err(Error::unsupported_with_hint(
            "this form of FETCH",
            "use FETCH FIRST n ROWS ONLY, or filter on rank() to include ties",
        ));
    }
    if let Some(lock) = locks.first() {
        let hint = "the clause only affects a SELECT statement; to protect the reads of a write, use BEGIN ISOLATION LEVEL SERIALIZABLE";
        return Err(Error::unsupported_with_hint(lock.to_string(), hint));
    }
    reject_if(for_clause.is_some(), "FOR XML or FOR JSON")?;
    reject_if(settings.is_some(), "SETTINGS")?;
    reject_if(format_clause.is_some(), "FORMAT")?;
    reject_if(!pipe_operators.is_empty(), "|>")
}

pub(crate) fn check_cte(cte: &Cte) -> Result<(), Error> {
    let Cte {
        alias,
        query: _,
        from,
        materialized,
        closing_paren_token: _,
    } = cte;
    check_alias(alias)?;
    reject_if(from.is_some(), "FROM after WITH")?;
    reject_if(materialized.is_some(), "MATERIALIZED")
}

/// Checks a query body. The recursion is safe because tokenization has already limited the number of set operations.
fn check_body(body: &SetExpr) -> Result<(), Error> {
    match body {
        SetExpr::Select(_) | SetExpr::Query(_) => Ok(()),
        SetExpr::SetOperation {
            left,
            op: _,
            set_quantifier: _,
            right,
        } => {
            check_body(left)?;
            check_body(right)
        }
        SetExpr::Values(Values {
            explicit_row,
            value_keyword,
            rows: _,
        }) => {
            reject_if(*explicit_row, "VALUES ROW (…)")?;
            reject_if(*value_keyword, "VALUE (…)")
        }
        SetExpr::Insert(_) => Err(Error::unsupported("INSERT inside a query")),
        SetExpr::Update(_) => Err(Error::unsupported("UPDATE inside a query")),
        SetExpr::Delete(_) => Err(Error::unsupported("DELETE inside a query")),
        SetExpr::Merge(_) => Err(Error::unsupported("MERGE inside a query")),
        SetExpr::Table(table) => Err(Error::UnsupportedClause {
            clause: table.to_string(),
            hint: Some("use SELECT * FROM"),
        }),
    }
}

fn check_order_by(order_by: &OrderBy, body: &SetExpr) -> Result<(), Error> {
    let OrderBy { kind, interpolate } = order_by;
    reject_if(interpolate.is_some(), "INTERPOLATE")?;
    match kind {
        // The planner can expand ALL only for a bare SELECT.
        OrderByKind::All(_) => reject_if(
            !matches!(body, SetExpr::Select(_)),
            "ORDER BY ALL after UNION, INTERSECT, EXCEPT, VALUES or parentheses",
        ),
        OrderByKind::Expressions(list) => check_order_list(list),
    }
}

fn check_order_list(list: &[OrderByExpr]) -> Result<(), Error> {
    list.iter().try_for_each(
        |OrderByExpr {
             expr: _,
             options:
                 OrderByOptions {
                     sort,
                     nulls_first: _,
                 },
             with_fill,
         }| {
            reject_if(
                matches!(sort, Some(OrderBySort::Using(_))),
                "ORDER BY … USING",
            )?;
            reject_if(with_fill.is_some(), "WITH FILL")
        },
    )
}

fn check_select(select: &Select) -> Result<(), Error> {
    let Select {
        select_token: _,
        optimizer_hints,
        distinct: _,
        select_modifiers,
        top,
        top_before_distinct: _,
        projection,
        exclude,
        into,
        from,
        lateral_views,
        prewhere,
        selection: _,
        connect_by,
        group_by,
        cluster_by,
        distribute_by,
        sort_by,
        having: _,
        named_window,
        qualify: _,
        window_before_qualify: _,
        value_table_mode,
        flavor,
    } = select;
    reject_if(!optimizer_hints.is_empty(), "an optimizer hint")?;
    reject_if(select_modifiers.is_some(), "a modifier after SELECT")?;
    reject_with_hint(top.is_some(), "TOP", "use LIMIT")?;
    reject_if(exclude.is_some(), "EXCLUDE after the list of columns")?;
    reject_if(into.is_some(), "SELECT INTO")?;
    reject_if(!lateral_views.is_empty(), "LATERAL VIEW")?;
    reject_if(prewhere.is_some(), "PREWHERE")?;
    reject_if(!connect_by.is_empty(), "CONNECT BY")?;
    reject_if(!cluster_by.is_empty(), "CLUSTER BY")?;
    reject_if(!distribute_by.is_empty(), "DISTRIBUTE BY")?;
    reject_if(!sort_by.is_empty(), "SORT BY")?;
    reject_if(value_table_mode.is_some(), "SELECT AS")?;
    reject_if(*flavor != SelectFlavor::Standard, "FROM before SELECT")?;
    let (GroupByExpr::All(modifiers) | GroupByExpr::Expressions(_, modifiers)) = group_by;
    if let Some(modifier) = modifiers.first() {
        return Err(Error::unsupported(format!("GROUP BY … {modifier}")));
    }
    for NamedWindowDefinition(_, definition) in named_window {
        if let NamedWindowExpr::WindowSpec(window) = definition {
            expr::check_window(window)?;
        }
    }
    projection.iter().try_for_each(check_select_item)?;
    from.iter().try_for_each(check_joins)
}

fn check_select_item(item: &SelectItem) -> Result<(), Error> {
    match item {
        SelectItem::UnnamedExpr(_) | SelectItem::ExprWithAlias { .. } => Ok(()),
        SelectItem::ExprWithAliases { .. } => {
            Err(Error::unsupported("more than one alias for an expression"))
        }
        SelectItem::Wildcard(options) => check_wildcard(options),
        SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(_), options) => {
            check_wildcard(options)
        }
        SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::Expr(_), _) => {
            Err(Error::unsupported("`.*` after an expression"))
        }
    }
}

fn check_wildcard(options: &WildcardAdditionalOptions) -> Result<(), Error> {
    let WildcardAdditionalOptions {
        wildcard_token: _,
        opt_ilike,
        opt_exclude: _,
        opt_except,
        opt_replace: _,
        opt_rename,
        opt_alias,
    } = options;
    reject_if(opt_ilike.is_some(), "* ILIKE")?;
    reject_if(opt_except.is_some(), "* EXCEPT")?;
    reject_if(opt_rename.is_some(), "* RENAME")?;
    reject_if(opt_alias.is_some(), "an alias for *")
}

pub(crate) fn check_joins(from: &TableWithJoins) -> Result<(), Error> {
    from.joins.iter().try_for_each(
        |Join {
             relation: _,
             global,
             join_operator,
         }| {
            reject_if(*global, "GLOBAL JOIN")?;
            match join_operator {
                JoinOperator::Join(_)
                | JoinOperator::Inner(_)
                | JoinOperator::Left(_)
                | JoinOperator::LeftOuter(_)
                | JoinOperator::Right(_)
                | JoinOperator::RightOuter(_)
                | JoinOperator::FullOuter(_)
                | JoinOperator::CrossJoin(JoinConstraint::None)
                | JoinOperator::LeftSemi(_)
                | JoinOperator::RightSemi(_)
                | JoinOperator::LeftAnti(_)
                | JoinOperator::RightAnti(_) => Ok(()),
                JoinOperator::CrossJoin(_) => {
                    Err(Error::unsupported("CROSS JOIN with a condition"))
                }
                JoinOperator::Semi(_) => Err(Error::unsupported("SEMI JOIN without LEFT or RIGHT")),
                JoinOperator::Anti(_) => Err(Error::unsupported("ANTI JOIN without LEFT or RIGHT")),
                JoinOperator::CrossApply => Err(Error::unsupported("CROSS APPLY")),
                JoinOperator::OuterApply => Err(Error::unsupported("OUTER APPLY")),
                JoinOperator::AsOf { .. } => Err(Error::unsupported("ASOF JOIN")),
                JoinOperator::StraightJoin(_) => Err(Error::unsupported("STRAIGHT_JOIN")),
                JoinOperator::ArrayJoin
                | JoinOperator::LeftArrayJoin
                | JoinOperator::InnerArrayJoin => Err(Error::unsupported("ARRAY JOIN")),
            }
        },
    )
}

fn check_table_factor(factor: &TableFactor) -> Result<(), Error> {
    match factor {
        TableFactor::Table { .. } => check_named_table(factor),
        TableFactor::Derived {
            lateral: _,
            subquery: _,
            alias,
            sample,
        } => {
            reject_sample(sample.is_some())?;
            check_optional_alias(alias.as_ref())
        }
        TableFactor::Function {
            lateral: _,
            name,
            args: _,
            with_ordinality,
            alias,
        } => {
            reject_ordinality(*with_ordinality)?;
            check_table_function(name, factor)?;
            check_optional_alias(alias.as_ref())
        }
        TableFactor::UNNEST {
            alias,
            array_exprs: _,
            with_offset,
            with_offset_alias,
            with_ordinality,
        } => {
            reject_if(*with_offset || with_offset_alias.is_some(), "WITH OFFSET")?;
            reject_ordinality(*with_ordinality)?;
            check_optional_alias(alias.as_ref())
        }
        TableFactor::NestedJoin {
            table_with_joins,
            alias,
        } => {
            reject_if(alias.is_some(), "an alias for a parenthesized join")?;
            check_joins(table_with_joins)
        }
        TableFactor::TableFunction { .. } => Err(Error::unsupported("TABLE (…)")),
        TableFactor::JsonTable { .. } => Err(Error::unsupported("JSON_TABLE")),
        TableFactor::OpenJsonTable { .. } => Err(Error::unsupported("OPENJSON")),
        TableFactor::Pivot { .. } => Err(Error::unsupported("PIVOT")),
        TableFactor::Unpivot { .. } | TableFactor::UnpivotExpr { .. } => {
            Err(Error::unsupported("UNPIVOT"))
        }
        TableFactor::MatchRecognize { .. } => Err(Error::unsupported("MATCH_RECOGNIZE")),
        TableFactor::XmlTable { .. } => Err(Error::unsupported("XMLTABLE")),
        TableFactor::SemanticView { .. } => Err(Error::unsupported("SEMANTIC_VIEW")),
    }
}

fn check_named_table(factor: &TableFactor) -> Result<(), Error> {
    let TableFactor::Table {
        name,
        alias,
        args,
        with_hints,
        version,
        with_ordinality,
        partitions,
        json_path,
        sample,
        index_hints,
    } = factor
    else {
        return Ok(());
    };
    reject_if(!with_hints.is_empty(), "WITH (…) after a table")?;
    reject_if(version.is_some(), "a table version")?;
    reject_ordinality(*with_ordinality)?;
    reject_if(!partitions.is_empty(), "PARTITION")?;
    reject_if(json_path.is_some(), "a JSON path after a table name")?;
    reject_sample(sample.is_some())?;
    reject_if(!index_hints.is_empty(), "an index hint")?;
    if let Some(args) = args {
        reject_if(args.settings.is_some(), "SETTINGS")?;
        match all_users::called_table(factor) {
            Some(table) => table.map(drop)?,
            None if text_search_call::is_text_search(name) => text_search_call::check(factor)?,
            None => check_table_function(name, factor)?,
        }
    } else {
        check_table_name(name)?;
    }
    check_optional_alias(alias.as_ref())
}

fn reject_sample(present: bool) -> Result<(), Error> {
    reject_with_hint(present, "TABLESAMPLE", "use WHERE random() < 0.01")
}

fn reject_ordinality(present: bool) -> Result<(), Error> {
    reject_with_hint(
        present,
        "this use of WITH ORDINALITY",
        "it works after unnest(array) of one array without columns or subqueries; number other rows with row_number()",
    )
}

fn check_table_function(name: &ObjectName, factor: &TableFactor) -> Result<(), Error> {
    if let Some(call) = SetFunctionCall::of(factor) {
        return call.check();
    }
    let folded = single_part(name).map(fold);
    if folded
        .as_deref()
        .is_some_and(|name| TABLE_FUNCTIONS.contains(&name))
    {
        return Ok(());
    }
    Err(Error::UnsupportedClause {
        clause: format!("the table function `{name}`"),
        hint: Some(match folded {
            Some(name) if name.starts_with("json") => {
                "expand JSON with jsonb_array_elements, jsonb_each or jsonb_object_keys"
            }
            _ => {
                "the supported table functions include all_users, generate_series, range, text_search and unnest"
            }
        }),
    })
}

/// Returns the case-folded parts of a name.
pub fn folded_parts(name: &ObjectName) -> Result<Vec<String>, Error> {
    let parts = name.0.iter().map(|part| match part {
        ObjectNamePart::Identifier(ident) => Ok(fold(ident)),
        ObjectNamePart::Function(_) => Err(Error::unsupported("a function instead of a name")),
    });
    parts.collect()
}

fn single_part(name: &ObjectName) -> Option<&Ident> {
    match name.0.as_slice() {
        [ObjectNamePart::Identifier(ident)] => Some(ident),
        _ => None,
    }
}

/// Checks for `[namespace.]name`, so that a query cannot name a file or a catalog.
fn check_table_name(name: &ObjectName) -> Result<(), Error> {
    if name.0.len() > 2 {
        return Err(Error::invalid(format!(
            "`{name}` has too many parts: expected namespace.table"
        )));
    }
    if let [ObjectNamePart::Identifier(namespace), _] = name.0.as_slice() {
        object_name::check_identifier(&namespace.value)?;
    }
    name.0.iter().try_for_each(|part| match part {
        ObjectNamePart::Identifier(ident) if ident.quote_style == Some('\'') => {
            Err(Error::unsupported("a string instead of a table name"))
        }
        ObjectNamePart::Identifier(ident) => Ok(object_name::check_table_name(&ident.value)?),
        ObjectNamePart::Function(_) => {
            Err(Error::unsupported("a function instead of a table name"))
        }
    })
}

fn check_optional_alias(alias: Option<&TableAlias>) -> Result<(), Error> {
    alias.map_or(Ok(()), check_alias)
}

fn check_alias(alias: &TableAlias) -> Result<(), Error> {
    let TableAlias {
        explicit: _,
        name: _,
        columns,
        at,
    } = alias;
    reject_if(at.is_some(), "AT after an alias")?;
    reject_if(
        columns.iter().any(|column| column.data_type.is_some()),
        "a column type in an alias",
    )
}
