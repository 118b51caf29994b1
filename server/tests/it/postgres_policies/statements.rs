//! Generates queries and writes.
//!
//! Every UPDATE, DELETE and RETURNING clause reads a column, and a user's ON CONFLICT has a target or RETURNING. Only
//! then does PostgreSQL apply the SELECT policies, which KalamDB always applies. `edge_cases` covers the other
//! statements.

use super::conditions::row_filter;
use super::databases::Statement;
use super::tables::{Column, Domain, Table, names};
use crate::text_generator::SeededRng;

pub fn select_all(table: &Table) -> Statement {
    Statement::new(format!("SELECT * FROM {}", table.name))
}

pub fn select(rng: &mut SeededRng, table: &Table) -> Statement {
    let (name, key) = (table.name, names(table.key));
    let column = rng.pick(&table.columns()).name;
    let filter = filter(rng, table);
    Statement::new(match rng.below(7) {
        0 => format!("SELECT count(*) FROM {name}"),
        1 => format!("SELECT {column}, count(*) FROM {name} GROUP BY {column}"),
        2 => {
            let direction = rng.pick(&["ASC", "DESC"]);
            format!("SELECT {key} FROM {name} ORDER BY {column} {direction}, {key} LIMIT 2")
        }
        3 => format!(
            "SELECT {name}.{column}, m.user_id AS member FROM {name} LEFT JOIN members m ON m.org_id = {name}.org_id"
        ),
        4 => format!("SELECT {column} FROM {name} WHERE {filter}"),
        _ => format!("SELECT * FROM {name} WHERE {filter}"),
    })
}

/// Returns an INSERT of up to `rows_max` rows that skips duplicates.
pub fn fill(rng: &mut SeededRng, table: &Table, rows_max: usize) -> Statement {
    let rows = rows(rng, table, rows_max).join(", ");
    Statement::new(format!(
        "INSERT INTO {} VALUES {rows} ON CONFLICT DO NOTHING",
        table.name
    ))
}

/// Returns a write and the name of its kind.
pub fn write(rng: &mut SeededRng, table: &Table) -> (&'static str, Statement) {
    let name = table.name;
    let column = rng.pick(&table.columns()).name;
    let returning = match rng.below(4) {
        0 => format!(" RETURNING {name}.*"),
        1 => format!(" RETURNING {name}.{column}"),
        _ => String::new(),
    };
    match rng.below(10) {
        0..=1 => ("INSERT", insert(rng, table, &returning, &returning)),
        2 => ("DO NOTHING", insert_or_skip(rng, table, &returning)),
        3..=4 => ("DO UPDATE", upsert(rng, table, &returning)),
        5..=8 => {
            let (set, source) = (assignment(rng, table), source(rng, table, "FROM"));
            let sql = format!("UPDATE {name} SET {set} {source}{returning}");
            ("UPDATE", Statement::new(sql))
        }
        _ => {
            let sql = format!(
                "DELETE FROM {name} {}{returning}",
                source(rng, table, "USING")
            );
            ("DELETE", Statement::new(sql))
        }
    }
}

/// Returns an INSERT that ends with `clauses` in KalamDB, and with `postgres_clauses` in PostgreSQL.
fn insert(rng: &mut SeededRng, table: &Table, clauses: &str, postgres_clauses: &str) -> Statement {
    let rows_max = rng.pick(&[1, 1, 1, 3]);
    let rows = rows(rng, table, rows_max);
    let start = format!("INSERT INTO {} VALUES {}", table.name, rows.join(", "));
    let mut statement = Statement::translated(
        format!("{start}{clauses}"),
        &format!("{start}{postgres_clauses}"),
    );
    statement.has_several_checks = rows.len() > 1;
    statement
}

fn insert_or_skip(rng: &mut SeededRng, table: &Table, returning: &str) -> Statement {
    let clauses = if rng.one_in(2) {
        format!(" ON CONFLICT DO NOTHING RETURNING {}.*", table.name)
    } else {
        let target = conflict_target(rng, table);
        format!(" ON CONFLICT {target} DO NOTHING{returning}")
    };
    insert(rng, table, &clauses, &clauses)
}

fn upsert(rng: &mut SeededRng, table: &Table, returning: &str) -> Statement {
    let (name, column) = (table.name, rng.pick(table.updatable).name);
    let set = if rng.one_in(2) {
        format!("{column} = excluded.{column}")
    } else {
        assignment(rng, table)
    };
    let action = format!(
        " ON CONFLICT {} DO UPDATE SET {set}",
        conflict_target(rng, table)
    );
    if !rng.one_in(3) {
        let clauses = format!("{action}{returning}");
        return insert(rng, table, &clauses, &clauses);
    }
    // PostgreSQL evaluates the WHERE clause on a hidden row, which reveals the row's values. KalamDB always rejects a
    // conflict with a hidden row (I16), and the extra operand makes PostgreSQL do the same.
    let same_key = |column: &Column| format!("seen.{0} = {name}.{0}", column.name);
    let same_key = Vec::from_iter(table.key.iter().map(same_key)).join(" AND ");
    let is_hidden = format!("NOT EXISTS (SELECT 1 FROM {name} seen WHERE {same_key})");
    let action = format!("{action} WHERE {}", row_filter(rng, table));
    insert(
        rng,
        table,
        &format!("{action}{returning}"),
        &format!("{action} OR {is_hidden}{returning}"),
    )
}

fn conflict_target(rng: &mut SeededRng, table: &Table) -> String {
    match table.unique {
        Some(column) if rng.one_in(3) => format!("({})", column.name),
        _ => format!("({})", names(table.key)),
    }
}

/// Returns between one and `rows_max` rows for VALUES. They do not conflict with each other.
fn rows(rng: &mut SeededRng, table: &Table, rows_max: usize) -> Vec<String> {
    let (mut rows, mut keys, mut unique_values) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..rows_max {
        let key = Vec::from_iter(table.key.iter().map(|column| column.domain.literal(rng)));
        if keys.contains(&key) {
            continue;
        }
        let mut row = key.clone();
        keys.push(key);
        row.extend(
            table
                .updatable
                .iter()
                .map(|column| column.domain.nullable_literal(rng)),
        );
        if let Some(column) = table.unique {
            let value = column.domain.nullable_literal(rng);
            let is_taken = unique_values.contains(&value);
            row.push(if is_taken {
                "NULL".to_owned()
            } else {
                value.clone()
            });
            unique_values.push(value);
        }
        rows.push(format!("({})", row.join(", ")));
    }
    rows
}

fn assignment(rng: &mut SeededRng, table: &Table) -> String {
    let Column { name, domain, .. } = rng.pick(table.updatable);
    let old = format!("{}.{name}", table.name);
    let value = match (domain, rng.one_in(2)) {
        (Domain::Number, true) => format!("({old} + 1) % 4"),
        (Domain::Flag, true) => format!("NOT {old}"),
        (Domain::User, true) => "CURRENT_USER()".to_owned(),
        _ => domain.nullable_literal(rng),
    };
    format!("{name} = {value}")
}

/// Returns the WHERE clause of an UPDATE or DELETE. It sometimes joins `members`, which `keyword` introduces.
fn source(rng: &mut SeededRng, table: &Table, keyword: &str) -> String {
    let (name, filter) = (table.name, filter(rng, table));
    if rng.one_in(6) {
        format!("{keyword} members m WHERE m.org_id = {name}.org_id AND m.is_admin AND {filter}")
    } else {
        format!("WHERE {filter}")
    }
}

/// Returns a row filter or a comparison of the whole primary key, which the server executes as a lookup.
fn filter(rng: &mut SeededRng, table: &Table) -> String {
    if !rng.one_in(3) {
        return row_filter(rng, table);
    }
    let equality = |column: &Column| {
        let value = column.domain.literal(rng);
        format!("{}.{} = {value}", table.name, column.name)
    };
    Vec::from_iter(table.key.iter().map(equality)).join(" AND ")
}
