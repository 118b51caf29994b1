//! The tables of the comparison, and random values for their columns. The domains are small, so that comparisons and
//! subqueries often match.

use crate::text_generator::SeededRng;

pub const USERS: [&str; 3] = ["alice", "bob", "carol"];

/// The values that a column can have. Columns of the same domain can be compared with each other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Domain {
    Id,
    Number,
    User,
    Flag,
    Time,
}

#[derive(Clone, Copy)]
pub struct Column {
    pub name: &'static str,
    pub domain: Domain,
    sql_type: &'static str,
}

pub struct Table {
    pub name: &'static str,
    pub key: &'static [Column],
    /// The nullable columns that statements update.
    pub updatable: &'static [Column],
    /// A nullable column with a unique index. It is never updated, because the result would depend on the row order.
    pub unique: Option<Column>,
}

pub const DOCS: Table = Table {
    name: "docs",
    key: &[
        column("org_id", Domain::Number, "INT"),
        column("id", Domain::Id, "INT"),
    ],
    updatable: &[
        column("author", Domain::User, "TEXT"),
        column("team_id", Domain::Number, "BIGINT"),
        column("published", Domain::Flag, "BOOLEAN"),
        column("is_public", Domain::Flag, "BOOLEAN"),
        column("deleted_at", Domain::Time, "TIMESTAMP"),
    ],
    unique: Some(column("slug", Domain::Id, "INT")),
};

pub const MEMBERS: Table = Table {
    name: "members",
    key: &[
        column("user_id", Domain::User, "TEXT"),
        column("org_id", Domain::Number, "BIGINT"),
    ],
    updatable: &[
        column("team_id", Domain::Number, "INT"),
        column("is_admin", Domain::Flag, "BOOLEAN"),
    ],
    unique: None,
};

/// A membership table in which the user and the organisation can be NULL, and can occur twice.
pub const INVITATIONS: Table = Table {
    name: "invitations",
    key: &[column("id", Domain::Id, "INT")],
    updatable: &[
        column("guest", Domain::User, "TEXT"),
        column("org_id", Domain::Number, "INT"),
        column("accepted", Domain::Flag, "BOOLEAN"),
        column("expires_at", Domain::Time, "TIMESTAMP"),
    ],
    unique: None,
};

pub const TABLES: [&Table; 3] = [&DOCS, &MEMBERS, &INVITATIONS];

impl Domain {
    /// Returns a literal that is not NULL. No time is close to NOW(), so the clocks of the databases do not matter.
    pub fn literal(self, rng: &mut SeededRng) -> String {
        match self {
            Self::Id => rng.below(10).to_string(),
            Self::Number => rng.below(4).to_string(),
            Self::User => format!("'{}'", rng.pick(&USERS)),
            Self::Flag => rng.one_in(2).to_string(),
            Self::Time => format!("'{}-01-01 00:00:00'", rng.pick(&[2001, 2199])),
        }
    }

    pub fn nullable_literal(self, rng: &mut SeededRng) -> String {
        let is_null = match self {
            Self::Id | Self::Time => rng.one_in(2),
            Self::Number | Self::User | Self::Flag => rng.one_in(5),
        };
        if is_null {
            "NULL".to_owned()
        } else {
            self.literal(rng)
        }
    }
}

impl Table {
    pub fn columns(&self) -> Vec<Column> {
        [self.key, self.updatable, self.unique.as_slice()].concat()
    }

    /// Returns the only column that holds a user name.
    pub fn user_column(&self) -> Column {
        let mut columns = self.columns().into_iter();
        columns
            .find(|column| column.domain == Domain::User)
            .unwrap()
    }

    /// Returns the table's name and columns for CREATE TABLE. The order of the key columns is random.
    pub fn definition(&self, rng: &mut SeededRng) -> String {
        let columns = self.columns();
        let columns = columns
            .iter()
            .map(|column| format!("{} {}", column.name, column.sql_type));
        let mut parts = Vec::from_iter(columns);
        let mut key = self.key.to_vec();
        if rng.one_in(2) {
            key.reverse();
        }
        parts.push(format!("PRIMARY KEY ({})", names(&key)));
        parts.extend(
            self.unique
                .map(|column| format!("UNIQUE ({})", column.name)),
        );
        format!("{} ({})", self.name, parts.join(", "))
    }
}

/// Returns the names of the columns, separated by commas.
pub fn names(columns: &[Column]) -> String {
    Vec::from_iter(columns.iter().map(|column| column.name)).join(", ")
}

const fn column(name: &'static str, domain: Domain, sql_type: &'static str) -> Column {
    Column {
        name,
        domain,
        sql_type,
    }
}
