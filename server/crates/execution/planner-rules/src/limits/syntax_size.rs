//! Predicts from a syntax tree how many nodes DataFusion visits to plan it.
//!
//! Nothing can interrupt DataFusion while it builds the first plan, or while it derives the type of an expression. Both
//! take exponential time for some statements, which must therefore be rejected beforehand.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;

use kalam_sql::ast::{
    Expr, GroupByExpr, ObjectName, Query, Select, SelectItem, UnaryOperator, Value, Visitor,
    WindowType,
};
use kalam_sql::{fold, walk};

use super::plan_size::check_growth;
use crate::error::Error;

/// The number of nodes that the operators of one query count for.
const QUERY_NODES: usize = 8;

/// The maximum number of elements of CUBE, as in PostgreSQL. Each doubles the number of grouping sets.
const CUBE_ELEMENTS_MAX: usize = 12;

/// The maximum number of CTEs in one WITH clause. Each is traversed again for every later one that reads it.
const CTES_MAX: usize = 1_000;

/// The maximum number of PARTITION BY expressions, which is that of a table's columns.
const PARTITION_KEYS_MAX: usize = 1_000;

/// The maximum number of window function calls in one query. Their operators are optimized in one step.
const WINDOW_CALLS_MAX: usize = 1_000;

/// The maximum number of these calls in one select list. Its first plan takes their square times its windows.
const SELECTED_WINDOW_CALLS_MAX: usize = 256;

/// The maximum number of different windows in one select list, apart from their frames.
const SELECTED_WINDOWS_MAX: usize = 100;

/// The maximum length of a chain of CTEs that each read the previous one inside an expression. The time to
/// plan it grows with its third power.
const CTE_LEVELS_MAX: usize = 32;

/// Returns the predicted number of nodes, or fails if it is out of proportion to the query.
pub fn check_syntax(query: &Query) -> Result<usize, Error> {
    let mut size = SyntaxSize::default();
    if let ControlFlow::Break(error) = walk::visit(query, &mut size) {
        return Err(error);
    }
    check_growth(size.written, size.peak)?;
    Ok(size.peak)
}

/// The visitor that makes the prediction.
#[derive(Default)]
struct SyntaxSize {
    written: usize,
    window_calls: usize,
    /// The written nodes, each counted as often as it is repeated.
    repeated: usize,
    /// The nodes that references to CTEs stand for.
    referenced: usize,
    /// The highest sum of `repeated` and `referenced`. An unused CTE is planned too.
    peak: usize,
    /// The number of repetitions of each expression from the root to the current one.
    repetitions: Vec<usize>,
    /// The operands that were not visited yet, with the factor by which their parent repeats them.
    factors: HashMap<*const Expr, usize>,
    /// The CTEs that were not visited yet, with their names.
    definitions: HashMap<*const Query, String>,
    /// The values of `repeated` and `referenced` at the start of each enclosing query.
    starts: Vec<(usize, usize)>,
    /// The number of CTEs that each enclosing query reads one through the other, inside expressions.
    levels: Vec<usize>,
    /// The number of expressions around each enclosing CTE.
    definition_depths: Vec<usize>,
    /// The sizes and levels of the CTEs in scope, innermost last.
    ctes: HashMap<String, Vec<(usize, usize)>>,
}

impl SyntaxSize {
    fn times(&self) -> usize {
        self.repetitions.last().copied().unwrap_or(1)
    }

    /// Returns the number of expressions around the innermost CTE that is being defined.
    fn definition_depth(&self) -> usize {
        self.definition_depths.last().copied().unwrap_or(0)
    }

    fn reach(&mut self, levels: usize) {
        if let Some(own) = self.levels.last_mut() {
            *own = levels.max(*own);
        }
    }

    fn add(&mut self, repeated: usize, referenced: usize) {
        let times = self.times();
        self.repeated = self.repeated.saturating_add(repeated.saturating_mul(times));
        self.referenced = (self.referenced).saturating_add(referenced.saturating_mul(times));
        self.peak = self.peak.max(self.repeated.saturating_add(self.referenced));
    }
}

impl Visitor for SyntaxSize {
    type Break = Error;

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<Error> {
        self.starts.push((self.repeated, self.referenced));
        self.levels.push(0);
        if self.definitions.contains_key(&std::ptr::from_ref(query)) {
            self.definition_depths.push(self.repetitions.len());
        }
        let ctes = query
            .with
            .as_ref()
            .map_or(&[][..], |with| &with.cte_tables[..]);
        for cte in ctes {
            let name = fold(&cte.alias.name);
            self.definitions.insert(&raw const *cte.query, name);
        }
        check_count(ctes.len(), CTES_MAX, "queries in a WITH clause")
    }

    fn post_visit_query(&mut self, query: &Query) -> ControlFlow<Error> {
        for cte in query.with.iter().flat_map(|with| &with.cte_tables) {
            if let Some(sizes) = self.ctes.get_mut(&fold(&cte.alias.name)) {
                sizes.pop();
            }
        }
        let levels = self.levels.pop().unwrap_or(0);
        self.reach(levels);
        if let Some((repeated, referenced)) = self.starts.pop()
            && let Some(name) = self.definitions.remove(&std::ptr::from_ref(query))
        {
            let nodes = (self.repeated - repeated).saturating_add(self.referenced - referenced);
            let nodes = nodes / self.times();
            self.ctes.entry(name).or_default().push((nodes, levels));
            self.referenced = referenced;
            self.definition_depths.pop();
        }
        check_count(
            levels,
            CTE_LEVELS_MAX,
            "CTEs that read each other in subqueries",
        )
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<Error> {
        self.written += QUERY_NODES;
        self.add(QUERY_NODES + copied_result_nodes(select), 0);
        check_windows(select)
    }

    fn pre_visit_relation(&mut self, name: &ObjectName) -> ControlFlow<Error> {
        if let [name] = &name.0[..]
            && let Some(name) = name.as_ident()
            && let Some(&(nodes, levels)) = (self.ctes.get(&fold(name))).and_then(|all| all.last())
        {
            // A CTE of VALUES may have no SELECT.
            self.add(0, nodes.saturating_add(1));
            self.reach(levels + usize::from(self.repetitions.len() > self.definition_depth()));
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Error> {
        let factor = self.factors.remove(&std::ptr::from_ref(expr)).unwrap_or(1);
        self.repetitions.push(self.times().saturating_mul(factor));
        self.written += 1;
        self.add(1, 0);
        for (operand, factor) in repeated_operands(expr) {
            self.factors.insert(std::ptr::from_ref(operand), factor);
        }
        match expr {
            Expr::Cube(elements) => {
                let count = elements.iter().map(Vec::len).sum();
                check_count(count, CUBE_ELEMENTS_MAX, "elements in CUBE")
            }
            Expr::Function(call) if let Some(WindowType::WindowSpec(window)) = &call.over => {
                self.window_calls += 1;
                check_count(self.window_calls, WINDOW_CALLS_MAX, "window function calls")?;
                let count = window.partition_by.len();
                check_count(count, PARTITION_KEYS_MAX, "expressions in PARTITION BY")
            }
            _ => ControlFlow::Continue(()),
        }
    }

    fn post_visit_expr(&mut self, _: &Expr) -> ControlFlow<Error> {
        self.repetitions.pop();
        ControlFlow::Continue(())
    }
}

fn check_windows(select: &Select) -> ControlFlow<Error> {
    let (mut calls, mut windows) = (0_usize, HashSet::new());
    let _ = walk::expressions(&select.projection, |expr| {
        if let Expr::Function(call) = expr
            && let Some(WindowType::WindowSpec(window)) = &call.over
        {
            calls += 1;
            windows.insert((window.partition_by.clone(), window.order_by.clone()));
        }
        ControlFlow::<()>::Continue(())
    });
    let what = "window function calls in a select list";
    check_count(calls, SELECTED_WINDOW_CALLS_MAX, what)?;
    let what = "different windows in a select list";
    check_count(windows.len(), SELECTED_WINDOWS_MAX, what)
}

fn check_count(count: usize, max: usize, what: &'static str) -> ControlFlow<Error> {
    match kalam_sql::Error::check_count(count, max, what) {
        Ok(()) => ControlFlow::Continue(()),
        Err(error) => ControlFlow::Break(error.into()),
    }
}

/// Returns the operands that are copied or traversed several times, and how often.
fn repeated_operands(expr: &Expr) -> Vec<(&Expr, usize)> {
    match expr {
        // DataFusion derives the type and the nullability of CASE separately, and both again for each call in it. The
        // conditions affect the nullability. Only the first result that is not NULL counts, since `nested_results` bounds them all.
        Expr::Case {
            operand,
            conditions,
            else_result,
            ..
        } => {
            let results = conditions.iter().map(|when| &when.result);
            let typed = (results.chain(else_result.as_deref()))
                .find(|result| !is_null(result))
                .filter(|result| !matches!(unnested(result), Expr::Case { .. }));
            let tests = conditions.iter().filter(|_| operand.is_none());
            let operands = tests.map(|when| &when.condition).chain(typed);
            operands.map(|operand| (operand, 2)).collect()
        }
        // A comparison with an array becomes a CASE, and one with a subquery needs further subqueries for NULL.
        Expr::AllOp { left, right, .. } | Expr::AnyOp { left, right, .. } => match **right {
            Expr::Subquery(_) => vec![(&**left, 2)],
            _ => vec![(&**left, 6), (&**right, 10)],
        },
        Expr::InSubquery { expr, .. } => vec![(&**expr, 2)],
        // A list with other items than constants becomes one comparison for each item.
        Expr::InList { expr, list, .. } if !list.iter().all(is_constant) => {
            vec![(&**expr, list.len())]
        }
        _ => Vec::new(),
    }
}

fn unnested(mut expr: &Expr) -> &Expr {
    while let Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

fn is_null(expr: &Expr) -> bool {
    matches!(unnested(expr), Expr::Value(literal) if literal.value == Value::Null)
}

/// Returns whether DataFusion plans `expr` as a literal or a parameter.
fn is_constant(expr: &Expr) -> bool {
    match unnested(expr) {
        Expr::UnaryOp {
            op: UnaryOperator::Minus,
            expr,
        } => matches!(&**expr, Expr::Value(own) if matches!(own.value, Value::Number(..))),
        other => matches!(other, Expr::Value(_)),
    }
}

/// Returns the number of nodes that GROUP BY and HAVING copy from the result columns that they name.
fn copied_result_nodes(select: &Select) -> usize {
    let groups = match &select.group_by {
        GroupByExpr::Expressions(groups, _) => &groups[..],
        GroupByExpr::All(_) => &[],
    };
    if groups.is_empty() && select.having.is_none() && select.qualify.is_none() {
        return 0;
    }
    let mut sizes = HashMap::new();
    for (item, position) in select.projection.iter().zip(1_usize..) {
        let mut nodes = 0_usize;
        let _ = walk::expressions(item, |_| {
            nodes += 1;
            ControlFlow::<()>::Continue(())
        });
        sizes.insert(position.to_string(), nodes);
        if let SelectItem::ExprWithAlias { alias, .. } = item {
            sizes.insert(fold(alias), nodes);
        }
    }
    let size = |name: String| sizes.get(&name).copied().unwrap_or(0);
    let positions = groups.iter().filter(|key| matches!(key, Expr::Value(_)));
    let mut copied: usize = positions.map(|position| size(position.to_string())).sum();
    for clause in groups.iter().chain(&select.having).chain(&select.qualify) {
        let _ = walk::expressions(clause, |expr| {
            if let Expr::Identifier(name) = expr {
                copied += size(fold(name));
            }
            ControlFlow::<()>::Continue(())
        });
    }
    copied
}
