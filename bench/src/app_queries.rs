//! Typical application queries (R4 to R9). KalamDB and its peers run the same SQL for the tables, indexes, rows and
//! queries.

use serde::Serialize;

use crate::peer::{PAGE, conversations, spread};

/// Number of rows inserted per statement while filling a table.
const ROWS_PER_INSERT: u64 = 50_000;

/// A benchmark query, with the SQL that creates and fills its tables.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct AppQuery {
    pub scenario: &'static str,
    pub name: &'static str,
    /// The query. Its first column is `id`.
    pub sql: &'static str,
    /// Number of rows in each result.
    pub rows: u64,
    pub clients: usize,
    /// Whether the table has only as many rows as the result.
    is_small: bool,
    /// Comma-separated names of the tables that the query reads.
    pub reads: &'static str,
    /// Statements that drop and recreate the tables.
    tables: &'static [&'static str],
    /// A statement that inserts rows `{first}` to `{last}`. It assigns them round-robin to `{groups}` users or rooms,
    /// so that no two rows of a group are adjacent.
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

/// Fills `posts`, with ten authors per room.
const FILL_POSTS: &str = "INSERT INTO posts SELECT n, n % {groups}, (n % {groups} + n / {groups} % 10 * 997) % 10000, \
    'Message ' || n || ': shall we meet at the station at half past six, or is that too early?', \
    to_timestamp(1767225600 + n) FROM generate_series({first}, {last}) AS s(n)";

pub const ALL: &[AppQuery] = &[
    AppQuery {
        scenario: "R4",
        name: "200 rows",
        sql: "SELECT * FROM posts LIMIT 200",
        rows: 200,
        clients: 32,
        is_small: true,
        reads: "posts, authors",
        tables: POSTS,
        fill: FILL_POSTS,
    },
    AppQuery {
        scenario: "R5",
        name: "10 open to-dos of a user's 50",
        sql: "SELECT * FROM todos WHERE user_id = $1 AND NOT done ORDER BY id",
        rows: 10,
        clients: 32,
        is_small: false,
        reads: "todos",
        tables: &[
            "DROP TABLE IF EXISTS todos",
            "CREATE TABLE todos (id BIGINT PRIMARY KEY, user_id BIGINT, done BOOLEAN, title TEXT)",
            "CREATE INDEX ON todos (user_id, done)",
        ],
        fill: "INSERT INTO todos SELECT n, n % {groups}, n / {groups} % 5 > 0, 'Answer the letter number ' || n \
            FROM generate_series({first}, {last}) AS s(n)",
    },
    AppQuery {
        scenario: "R6",
        name: "newest 50 by an index",
        sql: "SELECT * FROM posts WHERE room_id = $1 ORDER BY created_at DESC LIMIT 50",
        rows: PAGE,
        clients: 32,
        is_small: false,
        reads: "posts, authors",
        tables: POSTS,
        fill: FILL_POSTS,
    },
    AppQuery {
        scenario: "R7",
        name: "newest 50 with their authors",
        sql: "SELECT p.id, p.body, p.created_at, a.name FROM posts p JOIN authors a ON a.id = p.author_id \
            WHERE p.room_id = $1 ORDER BY p.created_at DESC LIMIT 50",
        rows: PAGE,
        clients: 32,
        is_small: false,
        reads: "posts, authors",
        tables: POSTS,
        fill: FILL_POSTS,
    },
    AppQuery {
        scenario: "R8",
        name: "a filter without an index",
        sql: "SELECT * FROM posts WHERE body LIKE 'Message 777:%'",
        rows: 1,
        clients: 1,
        is_small: false,
        reads: "posts, authors",
        tables: POSTS,
        fill: FILL_POSTS,
    },
    AppQuery {
        scenario: "R9",
        name: "count(*)",
        sql: "SELECT count(*) AS id FROM posts",
        rows: 1,
        clients: 1,
        is_small: false,
        reads: "posts, authors",
        tables: POSTS,
        fill: FILL_POSTS,
    },
];

impl AppQuery {
    /// Returns the number of users or rooms in a table of about `rows` rows. Each has one page of rows.
    pub fn groups(&self, rows: u64) -> u64 {
        if self.is_small {
            self.rows.div_ceil(PAGE)
        } else {
            conversations(rows)
        }
    }

    /// Returns the statements that create the tables and fill them with about `rows` rows.
    pub fn setup(&self, rows: u64) -> Vec<String> {
        let groups = self.groups(rows);
        let fill = |first: u64| {
            let last = (first + ROWS_PER_INSERT).min(groups * PAGE) - 1;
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
                    .step_by(ROWS_PER_INSERT as usize)
                    .map(fill),
            )
            .collect()
    }

    /// Returns the parameter for the n-th operation, if the query takes one.
    pub fn parameter(&self, n: u64, rows: u64) -> Option<u64> {
        self.sql
            .contains("$1")
            .then(|| spread(n, self.groups(rows)))
    }
}
