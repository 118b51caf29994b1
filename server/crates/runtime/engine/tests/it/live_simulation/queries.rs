//! The live queries of the simulation, each with a reference implementation that is independent of the code under test.

use std::cmp::Ordering;

use kalam_model::SeqId;

/// A row, with the columns that all tables have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    pub id: i64,
    pub room: Option<String>,
    pub n: Option<i64>,
}

/// The tables of the simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SimulatedTable {
    /// USER
    Notes,
    /// SHARED
    Board,
    /// STREAM
    Events,
}

impl SimulatedTable {
    pub const ALL: [Self; 3] = [Self::Notes, Self::Board, Self::Events];
}

type Filter = fn(&Item) -> bool;
type Order = fn(&Item, &Item) -> Ordering;

/// A query and its reference implementation.
#[derive(Debug)]
pub struct Query {
    pub sql: &'static str,
    pub table: SimulatedTable,
    filter: Filter,
    order: Option<Order>,
    limit: Option<usize>,
}

impl Query {
    pub fn is_window(&self) -> bool {
        self.limit.is_some()
    }

    /// Returns the expected result, in query order or else by key.
    pub fn result(&self, rows: &[(SeqId, Item)]) -> Vec<Item> {
        // A key can occur in several rows of a STREAM table. A window counts all of them, and other queries show the
        // newest.
        let counts_rows = self.table == SimulatedTable::Events && self.is_window();
        let mut found: Vec<(SeqId, Item)> = Vec::new();
        for (seq, item) in rows.iter().filter(|(_, item)| (self.filter)(item)) {
            if !counts_rows {
                found.retain(|(_, other)| other.id != item.id);
            }
            found.push((*seq, item.clone()));
        }
        let by_order = |a: &Item, b: &Item| self.order.map_or(Ordering::Equal, |order| order(a, b));
        found.sort_by(|(a_seq, a), (b_seq, b)| {
            by_order(a, b).then((a.id, a_seq).cmp(&(b.id, b_seq)))
        });
        found.truncate(self.limit.unwrap_or(usize::MAX));
        if counts_rows {
            // When rows are identified by seq, ties are broken by seq.
            found.sort_by(|(a_seq, a), (b_seq, b)| by_order(a, b).then(a_seq.cmp(b_seq)));
        }
        found.into_iter().map(|(_, item)| item).collect()
    }
}

/// Compares by `n` as SQL does, with NULL greater than every value.
fn by_n(a: &Item, b: &Item) -> Ordering {
    let sort_key = |item: &Item| (item.n.is_none(), item.n);
    sort_key(a).cmp(&sort_key(b))
}

fn by_n_descending(a: &Item, b: &Item) -> Ordering {
    by_n(b, a)
}

fn all(_: &Item) -> bool {
    true
}

fn room_is_a(item: &Item) -> bool {
    item.room.as_deref() == Some("a")
}

fn query(sql: &'static str, table: SimulatedTable, filter: Filter) -> Query {
    Query {
        sql,
        table,
        filter,
        order: None,
        limit: None,
    }
}

fn ordered(sql: &'static str, table: SimulatedTable, filter: Filter, order: Order) -> Query {
    Query {
        order: Some(order),
        ..query(sql, table, filter)
    }
}

fn window(
    sql: &'static str,
    table: SimulatedTable,
    filter: Filter,
    (order, limit): (Order, usize),
) -> Query {
    Query {
        limit: Some(limit),
        ..ordered(sql, table, filter, order)
    }
}

pub fn queries() -> Vec<Query> {
    use SimulatedTable::{Board, Events, Notes};
    vec![
        query("SELECT * FROM notes", Notes, all),
        query("SELECT * FROM notes WHERE n > 5", Notes, |item| {
            item.n.is_some_and(|n| n > 5)
        }),
        query(
            "SELECT n, room FROM notes WHERE room = 'b' OR n IS NULL",
            Notes,
            |item| item.n.is_none() || item.room.as_deref() == Some("b"),
        ),
        query("SELECT * FROM board WHERE room = 'a'", Board, room_is_a),
        query(
            "SELECT room, n FROM board WHERE NOT (room = 'a')",
            Board,
            |item| item.room.as_deref().is_some_and(|room| room != "a"),
        ),
        ordered(
            "SELECT * FROM board ORDER BY n DESC",
            Board,
            all,
            by_n_descending,
        ),
        window(
            "SELECT * FROM board ORDER BY n DESC LIMIT 3",
            Board,
            all,
            (by_n_descending, 3),
        ),
        window(
            "SELECT room, n FROM notes WHERE room = 'a' ORDER BY n LIMIT 2",
            Notes,
            room_is_a,
            (by_n, 2),
        ),
        query("SELECT * FROM events", Events, all),
        query("SELECT * FROM events WHERE room = 'a'", Events, room_is_a),
        window(
            "SELECT * FROM events ORDER BY n LIMIT 3",
            Events,
            all,
            (by_n, 3),
        ),
    ]
}
