//! Generates the conditions of policies: AND, OR and NOT over row filters and subqueries. No condition raises an
//! error, because PostgreSQL's result would then depend on its query plan.

use super::tables::{Column, Domain, INVITATIONS, MEMBERS, Table};
use crate::text_generator::SeededRng;

/// The levels of AND, OR and NOT in a condition.
const DEPTH: u32 = 2;

/// The number of random subqueries in a condition. Together with the typical conditions, it stays within the server's
/// limit.
const SUBQUERIES_MAX: u32 = 5;

/// Conditions that applications typically use, with the table of each.
const TYPICAL: [(&str, &str); 5] = [
    (
        "docs",
        "deleted_at IS NULL AND (published OR author = CURRENT_USER())",
    ),
    (
        "docs",
        "EXISTS (SELECT 1 FROM members m WHERE m.org_id = docs.org_id AND m.user_id = CURRENT_USER())",
    ),
    (
        "docs",
        "is_public OR org_id IN (SELECT org_id FROM members WHERE user_id = CURRENT_USER())",
    ),
    (
        "members",
        "user_id IN (SELECT user_id FROM members WHERE org_id IN (SELECT org_id FROM members WHERE user_id = CURRENT_USER()))",
    ),
    (
        "members",
        "org_id IN (SELECT org_id FROM invitations WHERE guest = CURRENT_USER() AND expires_at > NOW())",
    ),
];

/// The inputs that a condition may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Inputs {
    /// The server has a separate read path for policies that name only key columns.
    Key,
    Row,
    /// Only a condition for writes may call NOW().
    RowAndTime,
}

/// Returns a condition for a policy on `table`.
pub fn condition(rng: &mut SeededRng, table: &Table, inputs: Inputs) -> String {
    // A write must satisfy several conditions, and would otherwise rarely succeed.
    if inputs == Inputs::RowAndTime && rng.one_in(3) {
        return "true".to_owned();
    }
    let mut generator = Generator::new(rng, inputs);
    let depth = generator.rng.pick(&[0, 1, DEPTH]);
    generator.condition(&Scope::new(table, inputs), depth, Polarity::Positive)
}

/// Returns a condition that reads at least one column of `table` and has no subquery. Its columns are qualified.
pub fn row_filter(rng: &mut SeededRng, table: &Table) -> String {
    let scope = Scope::new(table, Inputs::Row);
    let column = rng.pick(&scope.columns);
    let name = scope.qualified(column);
    Generator::new(rng, Inputs::Row).comparison(&name, column.domain)
}

/// Whether a part of a condition is below an odd number of NOTs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Polarity {
    Positive,
    Negative,
}

/// A table of a condition or subquery, with its name or alias.
struct Scope {
    name: String,
    columns: Vec<Column>,
}

impl Scope {
    fn new(table: &Table, inputs: Inputs) -> Self {
        let columns = match inputs {
            Inputs::Key => table.key.to_vec(),
            Inputs::Row | Inputs::RowAndTime => table.columns(),
        };
        let name = table.name.to_owned();
        Self { name, columns }
    }

    fn qualified(&self, column: Column) -> String {
        format!("{}.{}", self.name, column.name)
    }
}

struct Generator<'a> {
    rng: &'a mut SeededRng,
    inputs: Inputs,
    subqueries: u32,
    /// Whether a subquery finds its rows through an OR. The server then counts that subquery twice.
    has_split_subquery: bool,
}

impl<'a> Generator<'a> {
    fn new(rng: &'a mut SeededRng, inputs: Inputs) -> Self {
        Self {
            rng,
            inputs,
            subqueries: 0,
            has_split_subquery: false,
        }
    }

    fn condition(&mut self, scope: &Scope, depth: u32, polarity: Polarity) -> String {
        if depth == 0 {
            return self.operand(scope, polarity);
        }
        if self.rng.one_in(4) {
            let opposite = match polarity {
                Polarity::Positive => Polarity::Negative,
                Polarity::Negative => Polarity::Positive,
            };
            return format!("NOT ({})", self.condition(scope, depth - 1, opposite));
        }
        let operator = self.rng.pick(&["AND", "OR", "OR"]);
        let left = self.condition(scope, depth - 1, polarity);
        let right = self.condition(scope, depth - 1, polarity);
        format!("({left}) {operator} ({right})")
    }

    fn operand(&mut self, scope: &Scope, polarity: Polarity) -> String {
        let (table, typical) = self.rng.pick(&TYPICAL);
        let is_allowed = match self.inputs {
            Inputs::Key => false,
            Inputs::Row => !typical.contains("NOW()"),
            Inputs::RowAndTime => true,
        };
        let constants = ["true", "true", "false", "NULL", "CURRENT_USER() <> 'bob'"];
        match self.rng.below(12) {
            0 => self.rng.pick(&constants).to_owned(),
            1..=3 if is_allowed && table == scope.name => typical.to_owned(),
            4..=8 if self.subqueries < SUBQUERIES_MAX => {
                let is_negated = self.rng.one_in(4);
                self.subquery_check(scope, is_negated, polarity)
            }
            _ => {
                let column = self.rng.pick(&scope.columns);
                let name = self.reference(scope, column);
                self.comparison(&name, column.domain)
            }
        }
    }

    /// Returns the name of a column, with or without its table.
    fn reference(&mut self, scope: &Scope, column: Column) -> String {
        if self.rng.one_in(2) {
            scope.qualified(column)
        } else {
            column.name.to_owned()
        }
    }

    fn comparison(&mut self, name: &str, domain: Domain) -> String {
        let (a, b) = (domain.literal(self.rng), domain.nullable_literal(self.rng));
        let not = self.rng.pick(&["", "NOT "]);
        match (domain, self.rng.below(10)) {
            (_, 0) => format!("{name} IS {not}NULL"),
            (_, 1) => format!("({name} IS {not}DISTINCT FROM {a})"),
            (_, 2) => format!("{name} {not}IN ({a}, {b})"),
            (Domain::Flag, 3) => format!("{name} IS {not}TRUE"),
            (Domain::Flag, 4) => format!("coalesce({name}, {a})"),
            (Domain::Flag, 5..=8) => format!("{not}{name}"),
            (Domain::User, 3) => format!("{name} <> CURRENT_USER()"),
            (Domain::User, 4..=8) => format!("{name} = CURRENT_USER()"),
            (Domain::Time, 3..=7) if self.inputs == Inputs::RowAndTime => format!("{name} > NOW()"),
            (Domain::Id | Domain::Number, 3) => format!("{name} % 2 = 0"),
            (Domain::Id | Domain::Number, 4) => format!("{name} {not}BETWEEN {a} AND {b}"),
            _ => format!("{name} {} {a}", self.rng.pick(&["=", "=", "<>", "<", ">="])),
        }
    }

    /// Returns an IN or EXISTS that tests the row of `outer`.
    fn subquery_check(&mut self, outer: &Scope, is_negated: bool, polarity: Polarity) -> String {
        let (table, inner) = self.next_subquery();
        let from = format!("FROM {} {}", table.name, inner.name);
        let not = if is_negated { "NOT " } else { "" };
        // The server rejects a correlated NOT IN.
        let may_correlate_in = !is_negated && polarity == Polarity::Positive;
        let pair = self.column_pair(outer, &inner);
        match (self.rng.below(10), pair) {
            (0, _) if may_correlate_in => {
                let selected = self.reference(&inner, table.user_column());
                let mut parts = self.correlations(outer, &inner);
                parts.push(self.operand(&inner, Polarity::Positive));
                let filter = parts.join(") AND (");
                format!("CURRENT_USER() IN (SELECT {selected} {from} WHERE ({filter}))")
            }
            (1..=5, Some((tested, selected))) => {
                let tested = self.reference(outer, tested);
                let selected = self.reference(&inner, selected);
                let mut parts = self.subquery_filters(table, &inner);
                if may_correlate_in && self.rng.one_in(4) {
                    parts.extend(self.correlations(outer, &inner));
                }
                let filter = parts.join(") AND (");
                format!("{tested} {not}IN (SELECT {selected} {from} WHERE ({filter}))")
            }
            _ => {
                let mut parts = self.correlations(outer, &inner);
                parts.extend(self.subquery_filters(table, &inner));
                let filter = parts.join(") AND (");
                format!("{not}EXISTS (SELECT 1 {from} WHERE ({filter}))")
            }
        }
    }

    /// Chooses the table of a subquery, and gives it a new alias.
    fn next_subquery(&mut self) -> (&'static Table, Scope) {
        self.subqueries += 1;
        let table: &'static Table = self.rng.pick(&[&MEMBERS, &INVITATIONS]);
        let scope = Scope {
            name: format!("s{}", self.subqueries),
            columns: table.columns(),
        };
        (table, scope)
    }

    /// Returns the conjuncts of a subquery's WHERE clause. The server finds the subquery's rows by the first one.
    fn subquery_filters(&mut self, table: &Table, scope: &Scope) -> Vec<String> {
        let mut lookup = self.lookup(table, scope);
        if !self.has_split_subquery && self.rng.one_in(8) {
            self.has_split_subquery = true;
            lookup = format!("{lookup} OR {}", self.lookup(table, scope));
        }
        let mut parts = vec![lookup];
        if self.rng.one_in(2) {
            let depth = self.rng.pick(&[0, 0, 1]);
            parts.push(self.condition(scope, depth, Polarity::Positive));
        }
        parts
    }

    /// Returns a comparison with the user, or a nested subquery that leads to such a comparison.
    fn lookup(&mut self, table: &Table, scope: &Scope) -> String {
        if self.subqueries >= SUBQUERIES_MAX || !self.rng.one_in(4) {
            let user = self.reference(scope, table.user_column());
            return format!("{user} = CURRENT_USER()");
        }
        let (table, inner) = self.next_subquery();
        let from = format!("FROM {} {}", table.name, inner.name);
        let (tested, selected) = self.column_pair(scope, &inner).unwrap();
        let (tested, selected) = (scope.qualified(tested), inner.qualified(selected));
        let filter = self.subquery_filters(table, &inner).join(") AND (");
        if self.rng.one_in(2) {
            format!("{tested} IN (SELECT {selected} {from} WHERE ({filter}))")
        } else {
            format!("EXISTS (SELECT 1 {from} WHERE {selected} = {tested} AND ({filter}))")
        }
    }

    /// Returns up to two equalities between the columns of a subquery and those of the enclosing table.
    fn correlations(&mut self, outer: &Scope, inner: &Scope) -> Vec<String> {
        let mut equalities = Vec::new();
        for _ in 0..self.rng.pick(&[0, 1, 1, 1, 1, 2, 2]) {
            if let Some((of_outer, of_inner)) = self.column_pair(outer, inner) {
                let mut sides = [self.reference(inner, of_inner), outer.qualified(of_outer)];
                if self.rng.one_in(2) {
                    sides.reverse();
                }
                equalities.push(sides.join(" = "));
            }
        }
        equalities
    }

    /// Returns a column of each scope, both of the same domain.
    fn column_pair(&mut self, outer: &Scope, inner: &Scope) -> Option<(Column, Column)> {
        let mut pairs = Vec::new();
        for left in &outer.columns {
            let comparable = inner
                .columns
                .iter()
                .filter(|right| right.domain == left.domain);
            pairs.extend(comparable.map(|right| (*left, *right)));
        }
        (!pairs.is_empty()).then(|| self.rng.pick(&pairs))
    }
}
