//! Compiles FROM and WHERE. Each condition is checked as soon as the sources that it reads have been joined.

use std::borrow::Cow;
use std::ops::Range;

use kalam_model::{Field, TableDef};
use kalam_sql::expr_tree::{SqlType, conjuncts};
use kalam_sql::query_shape::{JoinKind, plain_join, plain_table};
use kalam_sql::set_function::{SeriesCall, SetFunctionCall};
use kalam_sql::text_search_call::with_score_column;
use kalam_sql::{RELATIONS_MAX, walk};
use sqlparser::ast::{self, JoinConstraint, JoinOperator, TableFactor};

use super::derived_tables::Derived;
use super::join_order::{is_good_as_written, join_order, listed_columns, listed_in_projection};
use super::names::{SourceColumn, SourceNames, full_name, relation_alias};
use super::{Compiler, Cte, JoinOrder, PendingBlock, PlainRelation};
use crate::{Block, ExprId, Relation, Source};

/// The maximum number of sources whose order is chosen, which takes quadratic time.
const MOVABLE_SOURCES_MAX: usize = 16;

const UNSUPPORTED_ITEM: &str = "one of the items in FROM";

/// An item in FROM, as it is written.
struct FromItem<'q> {
    factor: &'q TableFactor,
    kind: JoinKind,
    on: Option<&'q ast::Expr>,
    /// The condition of the join instead of `on`, if it has a subquery.
    on_with_subquery: Option<&'q ast::Expr>,
    /// The columns of USING.
    using: &'q [ast::ObjectName],
    /// Whether all its rows are read first, as a full join needs for its own item and for the first.
    is_buffered: bool,
    /// The items that the condition can refer to. A comma hides the earlier ones.
    visible: Range<usize>,
}

/// The object that an item in FROM reads.
enum Target<'q, 't> {
    /// An index into [`Compiler::tables`].
    Table(usize),
    Derived(Derived<'q, 't>),
    Function(SetFunctionCall<'q>),
    Series(SeriesCall<'q>),
    /// The item as a subquery, which checks the join's condition if that has a subquery.
    Wrapped,
}

impl<'q> FromItem<'q> {
    fn new(
        factor: &'q TableFactor,
        (kind, on): (JoinKind, Option<&'q ast::Expr>),
        visible: Range<usize>,
    ) -> Self {
        use ast::Expr as E;
        let is_subquery = |part: &E| {
            matches!(
                part,
                E::Subquery(_) | E::Exists { .. } | E::InSubquery { .. }
            )
        };
        let on_with_subquery = on.filter(|on| walk::any_expression(*on, is_subquery));
        Self {
            factor,
            kind,
            on: on.filter(|_| on_with_subquery.is_none()),
            on_with_subquery,
            using: &[],
            is_buffered: kind == JoinKind::Full,
            visible,
        }
    }

    fn joined(join: &'q ast::Join, visible: Range<usize>) -> Option<Self> {
        use JoinConstraint::Using;
        use JoinOperator as J;
        let (kind, using) = match (&join.join_operator, join.global) {
            (J::Join(Using(names)) | J::Inner(Using(names)), false) => (JoinKind::Inner, names),
            (J::Left(Using(names)) | J::LeftOuter(Using(names)), false) => (JoinKind::Left, names),
            _ => return Some(Self::new(&join.relation, plain_join(join)?, visible)),
        };
        Some(Self {
            using,
            ..Self::new(&join.relation, (kind, None), visible)
        })
    }

    /// Returns the names that its alias gives to the columns of a table or a query.
    fn column_aliases(&self) -> &'q [ast::TableAliasColumnDef] {
        match self.factor {
            TableFactor::Table {
                alias: Some(alias),
                args: None,
                ..
            }
            | TableFactor::Derived {
                alias: Some(alias), ..
            } => &alias.columns,
            _ => &[],
        }
    }
}

impl<'t> Compiler<'_, 't> {
    pub(super) fn sources_and_filter(&mut self, select: &ast::Select) -> Option<()> {
        let mut items = Vec::new();
        for from in &select.from {
            let (start, first) = (items.len(), (JoinKind::Inner, None));
            items.push(FromItem::new(&from.relation, first, start..start + 1));
            for join in &from.joins {
                let visible = start..items.len() + 1;
                let item = self.blame("one of the joins", Some(join), |_| {
                    FromItem::joined(join, visible)
                })?;
                if item.is_buffered {
                    let is_supported = start == 0 && item.on_with_subquery.is_none();
                    self.blame("one of the joins", Some(join), |_| {
                        is_supported.then_some(())
                    })?;
                    items[0].is_buffered = true;
                }
                items.push(item);
            }
        }
        self.join_and_filter(&items, select.selection.as_ref(), &select.projection)
    }

    fn join_and_filter(
        &mut self,
        items: &[FromItem<'_>],
        selection: Option<&ast::Expr>,
        projection: &[ast::SelectItem],
    ) -> Option<()> {
        let using = self.sources(items, selection, projection)?;
        // A merged block may have contributed several sources.
        let merged = self.current.block.sources.len().saturating_sub(items.len());
        let mut filter = Vec::new();
        for (index, item) in items.iter().enumerate() {
            let Some(on) = item.on.or(using[index].as_ref()) else {
                continue;
            };
            self.current.names.visible = item.visible.clone();
            let on = self.condition(on)?;
            if item.kind == JoinKind::Inner {
                filter.extend(
                    on.into_iter()
                        .map(|condition| (condition, merged + index + 1)),
                );
            } else {
                // Such a source has kept its written position.
                self.current.block.sources[merged + index].on = on;
            }
        }
        self.current.names.visible = 0..items.len();
        if let Some(selection) = selection {
            let count = self.current.block.sources.len();
            filter.extend(
                self.condition(selection)?
                    .into_iter()
                    .map(|condition| (condition, count)),
            );
        }
        for (condition, joined) in filter {
            self.current.block.place_condition(condition, joined);
        }
        Some(())
    }

    /// Defines the names of the sources, and lays out their columns in join order. Only the tables of the inner joins at
    /// the start of FROM are reordered. Returns the condition of each item that has USING.
    fn sources(
        &mut self,
        items: &[FromItem<'_>],
        filter: Option<&ast::Expr>,
        projection: &[ast::SelectItem],
    ) -> Option<Vec<Option<ast::Expr>>> {
        let mut targets = Vec::with_capacity(items.len());
        for item in items {
            let resolve = |this: &mut Self| this.resolve(item);
            targets.push(self.blame(UNSUPPORTED_ITEM, Some(item.factor), resolve)?);
        }
        let listed = listed_in_projection(projection, &self.current.listed_outputs);
        let (mut movable, mut using) = (Vec::new(), Vec::with_capacity(items.len()));
        for (item, (target, alias)) in items.iter().zip(&targets).take(MOVABLE_SOURCES_MAX) {
            let (Target::Table(table), JoinKind::Inner) = (target, item.kind) else {
                break;
            };
            movable.push((*table, self.add_table(*table, alias.clone(), item.kind)?));
            using.push(self.name_columns(item)?);
        }
        self.current.names.visible = 0..movable.len();
        let (names, on) = (
            &self.current.names,
            Vec::from_iter(
                items
                    .iter()
                    .zip(&using)
                    .map(|(item, using)| item.on.or(using.as_ref())),
            ),
        );
        let is_root = self.enclosing.is_empty();
        let order = match self.join_order {
            JoinOrder::Cheapest
                if !(is_root
                    && is_good_as_written(names, &on, filter, self.current.is_limited)) =>
            {
                join_order(
                    names,
                    on.iter()
                        .flatten()
                        .copied()
                        .chain(filter)
                        .flat_map(conjuncts),
                    &listed,
                )
            }
            _ => Vec::from_iter(0..movable.len()),
        };
        for index in order {
            let (table, width) = movable[index];
            (self.current).place_source(index, Relation::Table(table), width, JoinKind::Inner);
        }
        for (index, (target, alias)) in targets.into_iter().enumerate().skip(movable.len()) {
            let item = &items[index];
            match target {
                Target::Table(table) => {
                    let width = self.add_table(table, alias, item.kind)?;
                    (self.current).place_source(index, Relation::Table(table), width, item.kind);
                }
                Target::Function(call) => {
                    self.blame(UNSUPPORTED_ITEM, Some(item.factor), |this| {
                        this.add_function(&call, item.kind)
                    })?
                }
                Target::Series(call) => {
                    self.blame(UNSUPPORTED_ITEM, Some(item.factor), |this| {
                        this.add_series(&call, item.kind)
                    })?
                }
                Target::Derived(derived) => {
                    // The planner passes the conditions and join keys of a query on to the tables in its subqueries.
                    let (is_alone, mut inner) = (
                        items.len() == 1 && filter.is_none(),
                        PendingBlock::default(),
                    );
                    inner.block.may_scan = self.current.block.may_scan && is_alone;
                    let qualifier = alias.map_or_else(|| derived.name(), |alias| vec![alias]);
                    inner.listed_outputs = listed_columns(filter, &listed, &qualifier);
                    let inner = self.derived_table(&derived, inner)?;
                    self.add_query(inner, qualifier, items, index)?;
                }
                Target::Wrapped => {
                    let inner = self.wrapped(item)?;
                    let qualifier = inner.names.sources.first()?.qualifier.clone();
                    self.add_query(inner, qualifier, items, index)?;
                }
            }
            using.push(self.name_columns(item)?);
        }
        if items.is_empty() {
            (self.current.block).add_source(Relation::OneRow, 0, JoinKind::Inner);
        }
        Some(using)
    }

    /// Adds the block of the item at `index`.
    fn add_query(
        &mut self,
        inner: PendingBlock<'t>,
        qualifier: Vec<String>,
        items: &[FromItem<'_>],
        index: usize,
    ) -> Option<()> {
        if index == 0 && !items[0].is_buffered && inner.can_merge(items.len() == 1) {
            self.current.merge(inner, qualifier)
        } else {
            self.add_block(inner, qualifier, items[index].kind)
        }
    }

    /// Applies the column aliases and the USING of the item that was added last. Returns the condition of USING, if it has one.
    fn name_columns(&mut self, item: &FromItem<'_>) -> Option<Option<ast::Expr>> {
        self.blame(UNSUPPORTED_ITEM, Some(item.factor), |this| {
            let names = &mut this.current.names;
            if let aliases @ [_, ..] = item.column_aliases() {
                names.rename(aliases)?;
            }
            match item.using {
                [] => Some(None),
                using => names.merge_using(using, item.visible.clone()).map(Some),
            }
        })
    }

    /// Returns the object that an item reads, and the item's alias.
    fn resolve<'q>(&mut self, item: &FromItem<'q>) -> Option<(Target<'q, 't>, Option<String>)> {
        if item.is_buffered {
            return Some((Target::Wrapped, None));
        }
        let function = (SetFunctionCall::of(item.factor).map(Target::Function))
            .or_else(|| SeriesCall::of(item.factor).map(Target::Series));
        if let Some(function) = function {
            return item.on_with_subquery.is_none().then_some((function, None));
        }
        if item.on_with_subquery.is_some() {
            return Some((Target::Wrapped, None));
        }
        if let TableFactor::Derived {
            lateral,
            subquery,
            alias,
            sample: None,
        } = item.factor
        {
            let alias =
                (alias.as_ref()).map_or(Some(None), |alias| relation_alias(alias).map(Some))?;
            let derived = Derived::Subquery {
                query: subquery,
                is_lateral: *lateral,
            };
            return Some((Target::Derived(derived), alias));
        }
        let search = self.search.as_ref().filter(|_| self.tables.is_empty());
        let mut factor = Cow::Borrowed(item.factor);
        if !item.column_aliases().is_empty()
            && let TableFactor::Table {
                alias: Some(alias), ..
            } = factor.to_mut()
        {
            alias.columns.clear();
        }
        let (mut name, alias) = plain_table(&factor, search)?;
        let is_named = |cte: &Cte| name.namespace.is_none() && cte.name == name.name;
        if let Some(index) = self.ctes.iter().rposition(is_named) {
            return Some((
                Target::Derived(Derived::Cte(index)),
                alias.or(Some(name.name)),
            ));
        }
        if let Some(view) = self.view {
            (name.namespace).get_or_insert_with(|| view.id.namespace.to_string());
        }
        self.relations += 1;
        // The planner reports this limit.
        (self.relations <= RELATIONS_MAX).then_some(())?;
        let target = match (self.lookup)(&name)? {
            PlainRelation::View(view) => Target::Derived(Derived::View(view)),
            PlainRelation::Table(table) => {
                self.tables.push(table);
                self.columns.push([].into());
                Target::Table(self.tables.len() - 1)
            }
        };
        Some((target, alias))
    }

    /// Compiles an item as `(SELECT * FROM item)`. A join condition with a subquery becomes its filter, and makes it lateral.
    /// A subquery that reads only the preceding sources then narrows the item's keys.
    fn wrapped(&mut self, item: &FromItem<'_>) -> Option<PendingBlock<'t>> {
        let mut inner = PendingBlock::default();
        if item.is_buffered {
            inner.block.may_scan = self.current.block.may_scan;
            self.current.names.visible = 0..0;
        } else {
            // The preceding sources could hide a column of an enclosing block from such a subquery.
            if matches!(item.factor, TableFactor::Derived { lateral: false, .. }) {
                self.enclosing.is_empty().then_some(())?;
            }
            self.current.names.visible = item.visible.start..item.visible.end - 1;
        }
        self.inner_block(inner, |this| {
            let alone = FromItem::new(item.factor, (JoinKind::Inner, None), 0..1);
            this.join_and_filter(&[alone], item.on_with_subquery, &[])?;
            this.current.wildcard(&[])
        })
    }

    /// Defines the names of a table, and returns the number of its columns in the working row.
    fn add_table(&mut self, index: usize, alias: Option<String>, kind: JoinKind) -> Option<usize> {
        let (table, mut scored) = (self.tables[index], None);
        if let Some(call) = self.search.take() {
            let query = self.expr(call.query)?.id;
            self.current.block.search =
                Some((table.def.column_index(&call.column)?, query, call.mode));
            scored = Some(with_score_column(table.def));
        }
        let def = scored.as_ref().unwrap_or(table.def);
        let column = |index, name: &String| source_column(def, index, name);
        let mut dropped = Vec::new();
        let columns = match self.view.and_then(|view| view.binding(&def.id)) {
            None => Vec::from_iter(
                (0..)
                    .zip(&def.columns)
                    .map(|(at, own)| column(at, &own.name)),
            ),
            Some(binding) => {
                let mut columns = Vec::with_capacity(binding.columns.len());
                for name in &binding.columns {
                    match binding.resolve(name, table.history) {
                        Some(current) => {
                            columns.push(column(def.column_index(&current.name)?, name))
                        }
                        None => dropped.push(name.clone()),
                    }
                }
                columns
            }
        };
        self.current.names.add(SourceNames {
            table: Some(table),
            qualifier: alias.map_or_else(|| full_name(&def.id), |alias| vec![alias]),
            columns,
            dropped,
            offset: 0,
            is_optional: kind == JoinKind::Left,
            row_marker: None,
            is_scalar: false,
            allows_wildcard: true,
        })?;
        Some(def.columns.len())
    }
}

fn source_column(table: &TableDef, index: usize, name: &str) -> SourceColumn {
    let column = &table.columns[index];
    let field = Field {
        name: name.to_owned(),
        ..Field::of_column(table, index)
    };
    SourceColumn {
        sql_type: SqlType::of_column(column.data_type, column.declared.as_ref()),
        ..SourceColumn::new(field)
    }
}

impl PendingBlock<'_> {
    /// Appends a source whose names are defined to the join order.
    pub(super) fn place_source(
        &mut self,
        index: usize,
        relation: Relation,
        width: usize,
        kind: JoinKind,
    ) {
        self.names.sources[index].offset = self.block.width;
        self.block.add_source(relation, width, kind);
    }
}

impl Block {
    fn add_source(&mut self, relation: Relation, width: usize, kind: JoinKind) {
        self.sources.push(Source {
            relation,
            columns: self.width..self.width + width,
            kind,
            on: Vec::new(),
            filter: Vec::new(),
            key: Vec::new(),
        });
        self.width += width;
    }

    /// Assigns a condition to the last source that it reads. It is written after the first `joined` sources, and so must also
    /// see the rows that their full joins add.
    fn place_condition(&mut self, condition: ExprId, joined: usize) {
        let last = self.root(condition).positions().into_iter().max();
        let is_read = |source: &Source| last < Some(source.columns.end);
        let Some(index) = self.sources.iter().position(is_read) else {
            return self.filter.push(condition);
        };
        let index = index.max(self.last_full_join(joined).unwrap_or(0));
        match &mut self.sources[index] {
            source if index > 0 && source.kind == JoinKind::Inner => source.on.push(condition),
            source => source.filter.push(condition),
        }
    }
}
