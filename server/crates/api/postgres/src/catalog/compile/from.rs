//! Compiles FROM and WHERE into a flat list of items and conditions, which `join_order` arranges.

use std::mem;
use std::rc::Rc;

use sqlparser::ast::{
    BinaryOperator, Expr, JoinConstraint, JoinOperator, TableAlias, TableFactor, TableFunctionArgs,
    TableWithJoins,
};

use super::call::positional;
use super::join_order::{Condition, Item, JoinGraph};
use super::operator::flatten;
use super::scope::{self, ScopeColumn};
use super::{Compiler, Plan, Scalar, Slots};
use crate::catalog::execute::join::Join;
use crate::catalog::identifiers::{builtin_name, parts};
use crate::catalog::relations::system_relations;
use crate::catalog::value::Value;
use crate::catalog::{Result, check_limit, classify, reject_if, unsupported};
use crate::protocol::Type;
use crate::protocol::types::Column;

const ITEMS_MAX: usize = 32;

/// The rows of a FROM item, with the name that it has without an alias.
type Source = (Plan, Vec<String>);

impl Compiler {
    pub(super) fn join(&mut self, from: &[TableWithJoins], filter: Option<&Expr>) -> Result<Join> {
        let mut graph = JoinGraph::default();
        for tree in from {
            self.join_tree(tree, &mut graph)?;
        }
        if let Some(filter) = filter {
            graph.conditions.extend(self.conditions(filter)?);
        }
        Ok(graph.into_join())
    }

    fn join_tree(&mut self, tree: &TableWithJoins, graph: &mut JoinGraph) -> Result<()> {
        use JoinOperator::{CrossJoin, Inner, Join, Left, LeftOuter};
        let start = self.scope.columns.len();
        self.add_item(&tree.relation, graph)?;
        for join in &tree.joins {
            let (constraint, is_outer) = match (&join.join_operator, join.global) {
                (Join(constraint) | Inner(constraint) | CrossJoin(constraint), false) => {
                    (constraint, false)
                }
                (Left(constraint) | LeftOuter(constraint), false) => (constraint, true),
                _ => return Err(unsupported("a join other than INNER, LEFT or CROSS")),
            };
            reject_if(
                is_outer && matches!(join.relation, TableFactor::NestedJoin { .. }),
                "LEFT JOIN of a parenthesized join",
            )?;
            let middle = self.scope.columns.len();
            self.add_item(&join.relation, graph)?;
            // A join condition does not see the FROM items before its own join tree.
            let earlier = Vec::from_iter(self.scope.columns.drain(..start));
            let conditions = match constraint {
                JoinConstraint::On(condition) => self.conditions(condition)?,
                JoinConstraint::Using(names) => {
                    let merged = names.iter().enumerate().map(|(index, name)| {
                        self.merge_column(&parts(name), index, middle - start + index)
                    });
                    merged.collect::<Result<_>>()?
                }
                JoinConstraint::None if matches!(join.join_operator, CrossJoin(_)) => Vec::new(),
                _ => return Err(unsupported("a join without ON or USING")),
            };
            self.scope.columns.splice(..0, earlier);
            match graph.items.last_mut() {
                Some(item) if is_outer => item.outer_conditions = Some(conditions),
                _ => graph.conditions.extend(conditions),
            }
        }
        Ok(())
    }

    /// Compiles one name of USING, and inserts the merged column at `position`. The right side starts at `middle`.
    fn merge_column(
        &mut self,
        name: &[String],
        position: usize,
        middle: usize,
    ) -> Result<Condition> {
        self.count_columns(1)?;
        let (left, right) = self.scope.columns.split_at_mut(middle);
        let [left, right] = [left, right].map(|side| -> Result<ScopeColumn> {
            let index = scope::find(side, name)?.ok_or_else(|| scope::undefined_column(name))?;
            side[index].is_merged = true;
            Ok(side[index].clone())
        });
        let (left, right) = (left?, right?);
        self.scope.columns.insert(
            position,
            ScopeColumn {
                table: Vec::new(),
                is_merged: false,
                ..left.clone()
            },
        );
        let [left, right] =
            [left, right].map(|side| (self.read_column(&side), Slots::from([side.slot])));
        self.equality(left, right)
    }

    fn conditions(&mut self, expr: &Expr) -> Result<Vec<Condition>> {
        let mut conditions = Vec::new();
        for conjunct in flatten(expr, &BinaryOperator::And) {
            conditions.push(
                if let Expr::BinaryOp {
                    left,
                    op: BinaryOperator::Eq,
                    right,
                } = conjunct
                {
                    let left = self.tracked(|this| this.expr(left))?;
                    let right = self.tracked(|this| this.expr(right))?;
                    self.equality(left, right)?
                } else {
                    let (test, reads) = self.tracked(|this| this.expr_as(conjunct, &Type::BOOL))?;
                    Condition {
                        test,
                        reads,
                        sides: None,
                    }
                },
            );
        }
        Ok(conditions)
    }

    fn equality(
        &mut self,
        (left, left_reads): (Scalar, Slots),
        (right, right_reads): (Scalar, Slots),
    ) -> Result<Condition> {
        let (left, right) = self.unify_pair(left, right)?;
        Ok(Condition {
            test: self.compare(left.clone(), "=", right.clone())?,
            reads: &left_reads | &right_reads,
            sides: Some([(left, left_reads), (right, right_reads)]),
        })
    }

    fn add_item(&mut self, factor: &TableFactor, graph: &mut JoinGraph) -> Result<()> {
        let alias = match factor {
            TableFactor::NestedJoin {
                table_with_joins,
                alias: None,
            } => return self.nested(2, |this| this.join_tree(table_with_joins, graph)),
            TableFactor::Table { alias, .. }
            | TableFactor::Derived { alias, .. }
            | TableFactor::Function { alias, .. }
            | TableFactor::UNNEST { alias, .. } => alias.as_ref(),
            _ => None,
        };
        let ((mut source, mut table), reads) = self.tracked(|this| this.source(factor, alias))?;
        if let Some(alias) = alias {
            table = vec![scope::alias_name(&alias.name)?];
            scope::rename(&mut source.columns, alias)?;
        }
        let slot = self.new_slot()?;
        self.count_columns(source.columns.len())?;
        for (position, column) in source.columns.iter().cloned().enumerate() {
            self.scope.columns.push(ScopeColumn {
                table: table.clone(),
                column,
                slot,
                position,
                is_merged: false,
            });
        }
        graph.items.push(Item {
            slot,
            source,
            reads,
            outer_conditions: None,
        });
        check_limit(graph.items.len(), ITEMS_MAX, "items per FROM clause")
    }

    fn source(&mut self, factor: &TableFactor, alias: Option<&TableAlias>) -> Result<Source> {
        let (name, arguments, has_ordinality) = match factor {
            TableFactor::Table {
                name,
                alias: _,
                args,
                with_hints,
                version: None,
                with_ordinality,
                partitions,
                json_path: None,
                sample: None,
                index_hints,
            } if with_hints.is_empty() && partitions.is_empty() && index_hints.is_empty() => {
                match args {
                    None if !with_ordinality => return self.relation(parts(name)),
                    Some(TableFunctionArgs {
                        args,
                        settings: None,
                    }) => (builtin_name(name), positional(args)?, with_ordinality),
                    _ => return Err(unsupported("this FROM item")),
                }
            }
            TableFactor::Function {
                name,
                args,
                with_ordinality,
                ..
            } => (builtin_name(name), positional(args)?, with_ordinality),
            TableFactor::UNNEST {
                array_exprs,
                with_offset: false,
                with_ordinality,
                ..
            } => (
                "unnest".to_owned(),
                array_exprs.iter().collect(),
                with_ordinality,
            ),
            TableFactor::Derived {
                lateral,
                subquery,
                sample: None,
                ..
            } => {
                let hidden = if *lateral {
                    Vec::new()
                } else {
                    mem::take(&mut self.scope.columns)
                };
                let plan = self.query(subquery)?;
                self.scope.columns.extend(hidden);
                return Ok((plan, Vec::new()));
            }
            _ => return Err(unsupported("this FROM item")),
        };
        let column = alias.map_or(Ok(name.clone()), |alias| scope::alias_name(&alias.name))?;
        let mut plan = self.subplan(|this| match arguments.len() {
            2.. if name == "unnest" => this.unnest_together(arguments),
            _ => this.function_scan(&name, arguments, column),
        })?;
        if *has_ordinality {
            plan.columns.push(Column::new("ordinality", Type::INT8));
        }
        Ok((plan, vec![name]))
    }

    fn relation(&mut self, name: Vec<String>) -> Result<Source> {
        if let [single] = name.as_slice()
            && let Some(plan) = self.cte_reference(single)?
        {
            return Ok((plan, name));
        }
        match system_relations::find(&name) {
            Some(relation) => {
                let plan = Plan::new(relation.columns.clone(), move |run| run.scan(relation));
                Ok((
                    plan,
                    vec![relation.namespace.to_owned(), relation.name.to_owned()],
                ))
            }
            None if system_relations::is_catalog_name(&name) => {
                Err(unsupported(format_args!("the relation {}", name.join("."))))
            }
            None => Err(classify::mixed_relations()),
        }
    }

    /// Compiles `unnest` of several arrays, which has a column for each. A shorter array is padded with NULL.
    fn unnest_together(&mut self, arrays: Vec<&Expr>) -> Result<Plan> {
        let mut calls = Vec::new();
        for array in self.exprs(arrays)? {
            calls.push(self.call("unnest", vec![array])?.0);
        }
        let columns = calls
            .iter()
            .map(|call| Column::new("unnest", call.pg_type.clone()))
            .collect();
        Ok(Plan::new(columns, move |run| {
            let arrays = calls
                .iter()
                .map(|call| call.eval(run))
                .collect::<Result<Vec<_>>>()?;
            let mut rows = Vec::new();
            for (at, ordinality) in (0..arrays
                .iter()
                .map(|array| array.items().len())
                .max()
                .unwrap_or(0))
                .zip(1..)
            {
                let items = arrays
                    .iter()
                    .map(|array| array.items().get(at).cloned().unwrap_or(Value::Null));
                rows.push(run.new_row(items.chain([Value::Int(ordinality)]).collect())?);
            }
            Ok(Rc::new(rows))
        }))
    }

    /// Compiles a function in FROM. Each row has its ordinality after the declared columns.
    fn function_scan(&mut self, name: &str, arguments: Vec<&Expr>, column: String) -> Result<Plan> {
        let arguments = self.exprs(arguments)?;
        let (call, function) = self.call(name, arguments)?;
        let is_record = !function.fields.is_empty();
        let columns = if is_record {
            function.fields.clone()
        } else {
            vec![Column::new(column, call.pg_type.clone())]
        };
        Ok(Plan::new(columns, move |run| {
            let result = [call.eval(run)?];
            let items = if function.returns_set {
                result[0].items()
            } else {
                &result
            };
            let mut rows = Vec::new();
            for (item, ordinality) in items.iter().zip(1..) {
                let fields = if is_record {
                    item.items()
                } else {
                    std::slice::from_ref(item)
                };
                rows.push(run.new_row([fields, &[Value::Int(ordinality)]].concat())?);
            }
            Ok(Rc::new(rows))
        }))
    }
}
