//! The everyday queries of an application. The server and its peers get the same SQL: tables, indexes, rows and queries.

use serde::Serialize;

use crate::peer::{PAGE, conversations, spread};

/// Rows that one statement of a fill makes.
const FILLED_AT_ONCE: u64 = 50_000;

/// A query and what it reads.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Everyday {
    pub scenario: &'static str,
    pub name: &'static str,
    /// The first column is `id`.
    pub sql: &'static str,
    /// Of each answer.
    pub rows: u64,
    /// The names of its tables.
    pub reads: &'static str,
    /// Makes them anew.
    tables: &'static [&'static str],
    /// Makes the rows `{first}` to `{last}`, which are dealt out to `{groups}` users or rooms in turn: no two of one group lie side by
    /// side.
    fill: &'static str,
}

const POSTS: &[&str] = &[
    "DROP TABLE IF EXISTS posts",
    "DROP TABLE IF EXISTS authors",
    "CREATE TABLE posts (id BIGINT PRIMARY KEY, room_id BIGINT, author_id BIGINT, body TEXT, created_at TIMESTAMP)",
    "CREATE INDEX ON posts (room_id, created_at DESC)",
    "CREATE TABLE authors (id BIGINT PRIMARY KEY, name TEXT)",
    "INSERT INTO authors SELECT n, 'author-' || n FROM generate_series(0, 9999) AS s(n)",
];

/// Ten authors write in each room.
const FILL_POSTS: &str = "INSERT INTO posts SELECT n, n % {groups}, (n % {groups} + n / {groups} % 10 * 997) % 10000, \
    'Message ' || n || ': shall we meet at the station at half past six, or is that too early?', \
    to_timestamp(1767225600 + n) FROM generate_series({first}, {last}) AS s(n)";

pub const ALL: &[Everyday] = &[
    Everyday {
        scenario: "R4",
        name: "200 rows",
        sql: "SELECT * FROM posts LIMIT 200",
        rows: 200,
        reads: "posts, authors",
        tables: POSTS,
        fill: FILL_POSTS,
    },
    Everyday {
        scenario: "R5",
        name: "10 open to-dos of a user's 50",
        sql: "SELECT * FROM todos WHERE user_id = $1 AND NOT done ORDER BY id",
        rows: 10,
        reads: "todos",
        tables: &[
            "DROP TABLE IF EXISTS todos",
            "CREATE TABLE todos (id BIGINT PRIMARY KEY, user_id BIGINT, done BOOLEAN, title TEXT)",
            "CREATE INDEX ON todos (user_id, done)",
        ],
        fill: "INSERT INTO todos SELECT n, n % {groups}, n / {groups} % 5 > 0, 'Answer the letter number ' || n \
            FROM generate_series({first}, {last}) AS s(n)",
    },
    Everyday {
        scenario: "R6",
        name: "newest 50 by an index",
        sql: "SELECT * FROM posts WHERE room_id = $1 ORDER BY created_at DESC LIMIT 50",
        rows: PAGE,
        reads: "posts, authors",
        tables: POSTS,
        fill: FILL_POSTS,
    },
    Everyday {
        scenario: "R7",
        name: "newest 50 with their authors",
        sql: "SELECT p.id, p.body, p.created_at, a.name FROM posts p JOIN authors a ON a.id = p.author_id \
            WHERE p.room_id = $1 ORDER BY p.created_at DESC LIMIT 50",
        rows: PAGE,
        reads: "posts, authors",
        tables: POSTS,
        fill: FILL_POSTS,
    },
];

impl Everyday {
    /// Users or rooms in a table of about so many rows. Each has a page of them.
    pub fn groups(&self, rows: u64) -> u64 {
        if self.has_parameter() {
            conversations(rows)
        } else {
            self.rows.div_ceil(PAGE)
        }
    }

    /// The statements that make its tables with about so many rows.
    pub fn setup(&self, rows: u64) -> Vec<String> {
        let groups = self.groups(rows);
        let fill = |first: u64| {
            let last = (first + FILLED_AT_ONCE).min(groups * PAGE) - 1;
            self.fill
                .replace("{first}", &first.to_string())
                .replace("{last}", &last.to_string())
                .replace("{groups}", &groups.to_string())
        };
        self.tables
            .iter()
            .map(|sql| (*sql).to_owned())
            .chain(
                (0..groups * PAGE)
                    .step_by(FILLED_AT_ONCE as usize)
                    .map(fill),
            )
            .collect()
    }

    /// Of the n-th operation, if the query has one.
    pub fn parameter(&self, n: u64, rows: u64) -> Option<u64> {
        self.has_parameter().then(|| spread(n, self.groups(rows)))
    }

    fn has_parameter(&self) -> bool {
        self.sql.contains("$1")
    }
}
