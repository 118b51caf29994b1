//! Reads the signatures of functions and procedures.

use kalam_link::{Client, Json};

use super::cell;

/// A routine, as described by `information_schema`.
pub struct Routine {
    pub namespace: String,
    pub name: String,
    /// A SQL type, `VOID`, `TRIGGER` or `RECORD`. It is empty for a procedure.
    pub returns: String,
    pub returns_set: bool,
    pub arguments: Vec<Parameter>,
    /// The columns of a `RECORD`.
    pub columns: Vec<Parameter>,
    pub kind: String,
    pub security: String,
}

/// An argument or a result column. A missing name or default is empty.
pub struct Parameter {
    pub name: String,
    pub kind: String,
    pub default: String,
}

/// Returns the routines that the caller may call, ordered by namespace and name.
pub async fn read(client: &Client) -> Result<Vec<Routine>, kalam_link::Error> {
    let sql = "SELECT routine_schema, routine_name, r.data_type, returns_set, routine_type, security_type, \
            parameter_mode, parameter_name, p.data_type AS parameter_type, parameter_default \
        FROM information_schema.routines r \
        LEFT JOIN information_schema.parameters p USING (specific_schema, specific_name) \
        ORDER BY routine_schema, routine_name, ordinal_position";
    let results = client.query(sql, &[]).await?.results;
    let rows = Vec::from_iter(results.into_iter().filter_map(|one| one.rows).flatten());
    Ok(rows
        .chunk_by(|a, b| a.get(..2) == b.get(..2))
        .map(Routine::from_rows)
        .collect())
}

impl Routine {
    fn from_rows(rows: &[Vec<Json>]) -> Self {
        let text = |index| cell(&rows[0], index).to_owned();
        let parameters = |mode: &str| {
            let rows = rows
                .iter()
                .filter(|row| [mode, "INOUT"].contains(&cell(row, 6)));
            Vec::from_iter(rows.map(|row| {
                let [name, kind, default] = [7, 8, 9].map(|index| cell(row, index).to_owned());
                Parameter {
                    name,
                    kind,
                    default,
                }
            }))
        };
        Self {
            namespace: text(0),
            name: text(1),
            returns: text(2),
            returns_set: text(3) == "YES",
            kind: text(4),
            security: text(5),
            arguments: parameters("IN"),
            columns: parameters("OUT"),
        }
    }
}
