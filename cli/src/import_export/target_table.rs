//! The table that an import writes to, and the INSERT statement for it.

use std::fmt::Write as _;

use kalam_link::core::parents_first::SelfReferences;
use kalam_link::core::quote;
use kalam_link::core::value::FieldFlag;
use kalam_link::{Client, Field, Json, json};

use super::error::Error;
use super::target_columns::Params;
use crate::catalog::name_pattern::NamePattern;
use crate::catalog::real_namespace;

/// The target table, as described by the server.
#[derive(Clone, Debug)]
pub struct TargetTable {
    /// The table's name as written in SQL.
    pub name: String,
    /// The comma-separated URLs of the servers.
    pub server: String,
    /// The user who owns the imported rows, in a user table.
    pub user: String,
    /// Whether the user is an administrator, and other accounts have rows in this per-user table.
    pub has_other_owners: bool,
    pub columns: Vec<Field>,
    /// The columns with GENERATED ALWAYS AS IDENTITY, which an import sets only in new rows.
    identities: Vec<String>,
}

/// The action for a row whose primary key already exists.
#[derive(
    clap::ValueEnum,
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    serde::Serialize,
    serde::Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum OnConflict {
    /// Reject the row
    #[default]
    Error,
    /// Keep the existing row
    Nothing,
    /// Overwrite the existing row
    Update,
}

impl TargetTable {
    /// Loads the table's columns. `name` must come from [`table_name`].
    pub async fn load(client: &Client, name: String) -> Result<Self, Error> {
        let response = client
            .query(format!("SELECT * FROM {name} LIMIT 0"), &[])
            .await?;
        let result = response.results.into_iter().next();
        let has_other_owners = (result.iter().flat_map(|result| &result.notices))
            .any(|notice| notice.message.contains("all_users("));
        let (user, columns) = result
            .map(|result| (result.as_user.as_str().to_owned(), result.schema))
            .unwrap_or_default();
        Ok(Self {
            name,
            server: client.addresses().join(","),
            user,
            has_other_owners,
            columns,
            identities: Vec::new(),
        })
    }

    /// Looks up the identity columns of a table that the import has not created.
    pub async fn with_identities(self, client: &Client) -> Result<Self, Error> {
        let identities =
            columns_where(client, self.names(), "identity_generation = 'ALWAYS'").await?;
        Ok(Self { identities, ..self })
    }

    /// Returns whether this is a STREAM table, the only type that accepts Arrow input.
    pub async fn takes_arrow(&self, client: &Client) -> Result<bool, Error> {
        Ok(self.listing(client).await?.get(2) == Some(&json!("STREAM")))
    }

    pub async fn created_at(&self, client: &Client) -> Result<Option<Json>, Error> {
        Ok(self.listing(client).await?.get(5).cloned())
    }

    /// Returns the greatest `_seq` that the user can see, or 0.
    pub async fn last_seq(&self, client: &Client) -> Result<u64, Error> {
        let sql = format!("SELECT _seq FROM {} ORDER BY _seq DESC LIMIT 1", self.name);
        query_number(client, &sql).await
    }

    /// Counts the rows that the user can see and that have a `_seq` above `after_seq`.
    pub async fn count_rows(&self, client: &Client, after_seq: u64) -> Result<u64, Error> {
        let sql = format!(
            "SELECT count(*) FROM {} WHERE _seq > {after_seq}",
            self.name
        );
        query_number(client, &sql).await
    }

    /// Returns the table's row of SHOW TABLES, which unlike `system.tables` needs no administrator.
    async fn listing(&self, client: &Client) -> Result<Vec<Json>, Error> {
        let (namespace, name) = self.names();
        let sql = format!("SHOW TABLES IN {}", quote::identifier(&namespace));
        let mut tables = query_rows(client, &sql, &[]).await?.into_iter();
        let own = tables.find(|row| row.get(1) == Some(&json!(name)));
        Ok(own.unwrap_or_default())
    }

    /// Returns the namespace and the name, without quotes.
    pub fn names(&self) -> (String, String) {
        let NamePattern { namespace, name } = NamePattern::parse(&self.name);
        (namespace.unwrap_or_else(|| "default".to_owned()), name)
    }

    /// Looks up the foreign keys with which the table references itself.
    pub async fn self_references(&self, client: &Client) -> Result<SelfReferences, Error> {
        let (namespace, name) = self.names();
        let sql = "SELECT column_names, referenced_column_names FROM system.constraints
            WHERE namespace_id = $1 AND table_name = $2
              AND referenced_namespace_id = namespace_id AND referenced_table_name = table_name";
        let params = [
            json!(real_namespace(client, &namespace).await?),
            json!(name),
        ];
        let names = |list: &Json| {
            Vec::from_iter(
                list.as_str()
                    .unwrap_or_default()
                    .split(", ")
                    .map(str::to_owned),
            )
        };
        let mut references = SelfReferences::default();
        for row in query_rows(client, sql, &params).await? {
            if let [columns, key] = row.as_slice() {
                references.foreign_keys.push(names(columns));
                references.key = names(key);
            }
        }
        Ok(references)
    }

    /// Returns the named columns in the given order.
    pub fn choose(&self, names: &[String]) -> Result<Vec<Field>, Error> {
        let mut chosen: Vec<Field> = Vec::with_capacity(names.len());
        for name in names {
            let field = self.column(name).ok_or_else(|| Error::NoColumn {
                column: name.clone(),
            })?;
            if chosen.iter().any(|other| other.name == field.name) {
                let column = name.clone();
                return Err(Error::ColumnTwice { column });
            }
            chosen.push(field.clone());
        }
        Ok(chosen)
    }

    /// Finds a column by its exact name, or else case-insensitively.
    pub fn column(&self, name: &str) -> Option<&Field> {
        let exact = self.columns.iter().find(|field| field.name == name);
        let folded = || {
            let mut like = self.columns.iter();
            like.find(|field| field.name.eq_ignore_ascii_case(name))
        };
        exact.or_else(folded)
    }

    pub fn key(&self) -> impl Iterator<Item = &Field> {
        let is_key = |field: &&Field| field.flags.contains(&FieldFlag::PrimaryKey);
        self.columns.iter().filter(is_key)
    }

    /// Returns the ON CONFLICT clause that follows the VALUES.
    pub fn conflict_clause(
        &self,
        columns: &[Field],
        on_conflict: OnConflict,
    ) -> Result<String, Error> {
        if on_conflict == OnConflict::Error {
            return Ok(String::new());
        }
        let key: Vec<String> = self
            .key()
            .map(|field| quote::identifier(&field.name))
            .collect();
        if key.is_empty() {
            return Err(Error::NoKey);
        }
        let assignments: Vec<String> = columns
            .iter()
            .filter(|field| !self.identities.contains(&field.name))
            .map(|field| quote::identifier(&field.name))
            .filter(|name| on_conflict == OnConflict::Update && !key.contains(name))
            .map(|name| format!("{name} = EXCLUDED.{name}"))
            .collect();
        let action = if assignments.is_empty() {
            "NOTHING".to_owned()
        } else {
            format!("UPDATE SET {}", assignments.join(", "))
        };
        Ok(format!(" ON CONFLICT ({}) DO {action}", key.join(", ")))
    }

    /// Builds one statement that inserts `rows` into `columns`.
    pub fn insert<'a>(
        &self,
        columns: &[Field],
        rows: impl Iterator<Item = &'a Params>,
        conflict_clause: &str,
    ) -> String {
        let names: Vec<String> = columns
            .iter()
            .map(|field| quote::identifier(&field.name))
            .collect();
        // A resumed import must repeat the text of its statements, even if an earlier version has sent them.
        let overriding = if self.identities.is_empty() {
            ""
        } else {
            "OVERRIDING SYSTEM VALUE "
        };
        let mut sql = format!(
            "INSERT INTO {} ({}) {overriding}VALUES ",
            self.name,
            names.join(", ")
        );
        let mut number = 0;
        for (row, params) in rows.enumerate() {
            sql.push_str(if row > 0 { ",(" } else { "(" });
            for column in 0..columns.len() {
                sql.push_str(if column > 0 { "," } else { "" });
                if let Some(Some(_)) = params.get(column) {
                    number += 1;
                    write!(sql, "${number}").expect("writing to memory cannot fail");
                } else {
                    sql.push_str("DEFAULT");
                }
            }
            sql.push(')');
        }
        sql.push_str(conflict_clause);
        sql
    }
}

/// Returns the BIGINT that a query selects, or 0 if it finds no row.
async fn query_number(client: &Client, sql: &str) -> Result<u64, Error> {
    let value = query_rows(client, sql, &[]).await?.concat().pop();
    let number = value.and_then(|value| value.as_str()?.parse::<u64>().ok());
    Ok(number.unwrap_or(0))
}

/// Returns the names of a table's generated columns, which accept no values.
pub async fn generated_columns(
    client: &Client,
    table: (String, String),
) -> Result<Vec<String>, Error> {
    columns_where(
        client,
        table,
        "column_default LIKE 'GENERATED ALWAYS AS (%'",
    )
    .await
}

async fn columns_where(
    client: &Client,
    (namespace, name): (String, String),
    condition: &str,
) -> Result<Vec<String>, Error> {
    let sql = format!(
        "SELECT column_name FROM information_schema.columns WHERE table_schema = $1 AND table_name = $2 AND {condition}"
    );
    let rows = query_rows(
        client,
        &sql,
        &[
            json!(real_namespace(client, &namespace).await?),
            json!(name),
        ],
    )
    .await?;
    Ok(rows
        .iter()
        .filter_map(|row| Some(row.first()?.as_str()?.to_owned()))
        .collect())
}

pub async fn query_rows(
    client: &Client,
    sql: &str,
    params: &[Json],
) -> Result<Vec<Vec<Json>>, Error> {
    let results = client.query(sql, params).await?.results.into_iter();
    Ok(results
        .flat_map(|result| result.rows.unwrap_or_default())
        .collect())
}

/// Checks that `name` is one or two identifiers, which prevents SQL injection. An unqualified name is prefixed with
/// `namespace`.
pub fn table_name(namespace: Option<&str>, name: &str) -> Result<String, Error> {
    let bad = || Error::TableName {
        name: name.to_owned(),
    };
    let mut parts = 0;
    let mut rest = name.trim();
    loop {
        parts += 1;
        let end = identifier(rest).ok_or_else(bad)?;
        rest = &rest[end..];
        match rest.strip_prefix('.') {
            Some(after) if parts < 2 => rest = after,
            None if rest.is_empty() => {
                let name = name.trim();
                let namespace = namespace.filter(|_| parts == 1).map(quote::identifier);
                return Ok(namespace.map_or(name.to_owned(), |space| format!("{space}.{name}")));
            }
            _ => return Err(bad()),
        }
    }
}

/// Returns the length of the identifier at the start of `text`.
fn identifier(text: &str) -> Option<usize> {
    if let Some(inner) = text.strip_prefix('"') {
        return inner.find('"').filter(|end| *end > 0).map(|end| end + 2);
    }
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let end = text.find(|c| !is_part(c)).unwrap_or(text.len());
    let has_valid_start = !text.starts_with(|c: char| c.is_ascii_digit());
    (end > 0 && has_valid_start).then_some(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_name_must_be_one_or_two_identifiers() {
        for good in ["t", "a.b", "\"A b\".c", " chat.messages "] {
            assert!(table_name(None, good).is_ok(), "{good}");
        }
        for bad in [
            "",
            "a.b.c",
            "a;b",
            "a b",
            "1a",
            "a.",
            "\"\"",
            "t WHERE 1=1",
            "a\"b\"",
        ] {
            assert!(table_name(None, bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn unqualified_name_gets_the_namespace() {
        assert_eq!(table_name(Some("chat"), "t").unwrap(), "\"chat\".t");
        assert_eq!(table_name(Some("chat"), "a.t").unwrap(), "a.t");
    }
}
