//! The DDL of the stress test. A *conversion* raises the prices of a table by a new amount. That shows whether it was
//! lost or repeated, and tells the conversions of two histories apart.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::database::{if_successful, is_uncertain, until};
use super::traffic::User;
use super::{Checked, Operation, Stress, USERS, expect_equal, operations};

pub const OPERATIONS: &[Operation] = operations![
    convert_every_table,
    alter_with_failure,
    migrate,
    migrate_without_commit,
    change_columns,
    change_key,
    change_indexes,
    change_constraints,
    duplicate_foreign_key,
    drop_constrained_column,
    change_policies,
    change_triggers,
    change_enum,
    change_other_objects,
];

/// The tables whose stable rows have a price.
pub const TABLES: [&str; 4] = ["notes", "posts", "likes", "bans"];

/// Checks the price of every stable row.
pub async fn verify_prices(stress: &Stress, prices: &BTreeMap<&str, u64>, table: &str) -> Checked {
    let (source, rows) = match table {
        "notes" => ("all_users('notes')", USERS + 1),
        _ => (table, 1),
    };
    let sql = format!("SELECT price FROM {source} WHERE id = 0");
    expect_equal(
        &sql,
        stress.database.rows(&stress.database.root, &sql).await?,
        json!(vec![[prices[table]]; rows]),
    )
}

/// Adds a column to the profiles. Its value is its name, which shows if a restore puts a value into another column.
pub async fn add_profile_column(stress: &Stress) -> Checked {
    let (_prices, name) = (stress.prices.lock().await, format!("c{}", stress.next_id()));
    let script = format!(
        "ALTER TABLE profiles ADD COLUMN {name} TEXT; EXECUTE FOR ALL USERS (UPDATE profiles SET {name} = '{name}')"
    );
    stress.database.administer(&script).await?;
    // A fault may have interrupted the job.
    for user in &stress.users {
        let sql = format!("UPDATE profiles SET {name} = '{name}' WHERE {name} IS NULL");
        stress
            .database
            .write(&user.lock().await.token, &sql)
            .await?;
    }
    stress.profile_columns.borrow_mut().push(name);
    Ok(())
}

pub async fn verify_profile(stress: &Stress, user: &User) -> Checked {
    let sql = "SELECT * FROM profiles";
    let stored = stress.database.rows(&user.token, sql).await?;
    let values = stored[0].as_array().into_iter().flatten();
    let names = Vec::from_iter(
        values
            .filter_map(|value| value.as_str().filter(|text| text.starts_with('c')))
            .map(str::to_owned),
    );
    expect_equal(sql, &names, &*stress.profile_columns.borrow())
}

/// Converts a table together with other changes, and returns whether the statement took effect.
pub async fn convert(
    stress: &Stress,
    prices: &mut BTreeMap<&str, u64>,
    table: &str,
    others: &str,
) -> Checked<bool> {
    let sql = format!("ALTER TABLE {table} ALTER price TYPE INT USING price + {{amount}}{others}");
    let response = raise_prices(stress, prices, table, &sql).await?;
    let is_converted = response["status"] == "success";
    if !is_converted && (others.is_empty() || response["error"]["code"] == "INTERNAL_ERROR") {
        return Err(format!("{sql}: {response}"));
    }
    Ok(is_converted)
}

/// Runs a request that raises the table's prices by `{amount}` if it succeeds. Returns its definite response.
async fn raise_prices(
    stress: &Stress,
    prices: &mut BTreeMap<&str, u64>,
    table: &str,
    sql: &str,
) -> Checked<Value> {
    let (database, amount) = (&stress.database, stress.next_id());
    let sql = sql.replace("{amount}", &amount.to_string());
    let response = until(async || {
        let response = database.attempt(&sql).await;
        if is_uncertain(&response) {
            // The request cannot commit once it has lost the schema lock.
            database
                .rows(&database.root, "BEGIN MIGRATION; ROLLBACK")
                .await?;
            if verify_prices(stress, prices, table).await.is_err() {
                return Ok(json!({"status": "success"}));
            }
        }
        database.if_definite(&sql, response)
    })
    .await?;
    let is_converted = response["status"] == "success";
    *prices.get_mut(table).unwrap() += amount * u64::from(is_converted);
    if let Err(violation) = verify_prices(stress, prices, table).await {
        reset_prices(stress, prices, table).await?;
        return Err(format!("after {sql}: {violation}"));
    }
    Ok(response)
}

/// Gives the stable rows the prices of the model, so that a wrong price is reported once.
pub async fn reset_prices(stress: &Stress, prices: &BTreeMap<&str, u64>, table: &str) -> Checked {
    let mut sql = format!("UPDATE {table} SET price = {} WHERE id = 0", prices[table]);
    if table == "notes" {
        sql = format!("EXECUTE FOR ALL USERS ({sql})");
    }
    stress.database.administer(&sql).await
}

/// Runs a script that must keep the rows. `{t}` is one of the tables, and `{n}` is an unused name.
async fn change(stress: &Stress, tables: &[&str], script: &str) -> Checked {
    let (prices, table) = (stress.prices.lock().await, stress.pick(tables));
    let script = script
        .replace("{t}", table)
        .replace("{n}", &format!("n{}", stress.next_id()));
    stress.database.administer(&script).await?;
    verify_prices(stress, &prices, table).await
}

async fn convert_every_table(stress: &Stress) -> Checked {
    for table in TABLES {
        convert(stress, &mut *stress.prices.lock().await, table, "").await?;
    }
    Ok(())
}

async fn alter_with_failure(stress: &Stress) -> Checked {
    let (mut prices, database, table) = (
        stress.prices.lock().await,
        &stress.database,
        stress.pick(&TABLES),
    );
    let failure = stress.pick(&[
        ", ALTER body TYPE INT USING body::int",
        ", ADD CHECK (id > 0)",
        ", ADD COLUMN required INT NOT NULL",
        ", DROP COLUMN missing",
    ]);
    let show = format!("SHOW CREATE TABLE {table}");
    let before = database.rows(&database.root, &show).await?;
    expect_equal(
        failure,
        convert(stress, &mut prices, table, failure).await?,
        false,
    )?;
    expect_equal(failure, database.rows(&database.root, &show).await?, before)
}

/// Returns the start of a schema transaction that raises the prices through a temporary column.
fn migration(stress: &Stress, table: &str) -> String {
    let ending = match table {
        // A restore of one user would not find the prices of its backup in a new column.
        "notes" => {
            "ALTER TABLE {t} ALTER price TYPE INT USING {n}; ALTER TABLE {t} DROP COLUMN {n}"
        }
        _ => "ALTER TABLE {t} DROP COLUMN price; ALTER TABLE {t} RENAME COLUMN {n} TO price",
    };
    let start = "BEGIN MIGRATION; ALTER TABLE {t} ADD COLUMN {n} INT; UPDATE {t} SET {n} = price + {amount};
        SAVEPOINT filled; ALTER TABLE {t} DROP COLUMN {n}; ROLLBACK TO filled; CREATE INDEX {n} ON {t} ({n})";
    format!("{start}; {ending}")
        .replace("{t}", table)
        .replace("{n}", &format!("n{}", stress.next_id()))
}

async fn migrate(stress: &Stress) -> Checked {
    let (mut prices, table) = (stress.prices.lock().await, stress.pick(&TABLES));
    let sql = format!("{}; COMMIT", migration(stress, table));
    if_successful(&sql, raise_prices(stress, &mut prices, table, &sql).await?).map(drop)
}

/// Ends a migration that has also removed the stable rows and a policy, with a rollback and with an error.
async fn migrate_without_commit(stress: &Stress) -> Checked {
    let (prices, database) = (stress.prices.lock().await, &stress.database);
    let endings = [
        ("ROLLBACK", Value::Null),
        ("DROP TABLE missing; COMMIT", json!("TABLE_NOT_FOUND")),
    ];
    for (ending, code) in endings {
        let table = stress.pick(&TABLES);
        let show = format!("SHOW CREATE TABLE {table}");
        let before = database.rows(&database.root, &show).await?;
        let sql = format!(
            "{}; DELETE FROM {table}; DROP POLICY unbanned ON secrets; CREATE POLICY everyone ON secrets USING (true); {ending}",
            migration(stress, table).replace("{amount}", "1")
        );
        let response =
            until(async || database.if_definite(&sql, database.attempt(&sql).await)).await?;
        expect_equal(
            &format!("{sql}: {response}"),
            &response["error"]["code"],
            &code,
        )?;
        expect_equal(&sql, database.rows(&database.root, &show).await?, before)?;
        verify_prices(stress, &prices, table).await?;
    }
    Ok(())
}

async fn change_columns(stress: &Stress) -> Checked {
    let script = "ALTER TABLE {t} ADD COLUMN {n} INT DEFAULT 1; ALTER TABLE {t} ALTER {n} SET NOT NULL;
        ALTER TABLE {t} ALTER {n} TYPE BIGINT; ALTER TABLE {t} RENAME COLUMN {n} TO {n}_old;
        ALTER TABLE {t} ADD COLUMN {n} BIGINT GENERATED ALWAYS AS (id * 2) STORED; ALTER TABLE {t} DROP COLUMN {n}, DROP COLUMN {n}_old";
    change(stress, &TABLES, script).await
}

async fn change_key(stress: &Stress) -> Checked {
    change(
        stress,
        &["likes", "bans"],
        "ALTER TABLE {t} DROP CONSTRAINT {t}_pkey; ALTER TABLE {t} ADD PRIMARY KEY (id)",
    )
    .await
}

async fn change_indexes(stress: &Stress) -> Checked {
    change(
        stress,
        &TABLES,
        "CREATE INDEX {n} ON {t} (price); ALTER INDEX {n} RENAME TO {n}_old; DROP INDEX {n}_old",
    )
    .await
}

async fn change_constraints(stress: &Stress) -> Checked {
    let rule = stress.pick(&["CHECK (price >= 0)", "UNIQUE (price, id)"]);
    change(
        stress,
        &TABLES,
        &format!(
            "ALTER TABLE {{t}} ADD CONSTRAINT {{n}} {rule}; ALTER TABLE {{t}} DROP CONSTRAINT {{n}}"
        ),
    )
    .await
}

/// The older key decides, so the deletes of posts must still cascade.
async fn duplicate_foreign_key(stress: &Stress) -> Checked {
    let script = "ALTER TABLE {t} ADD CONSTRAINT {n} FOREIGN KEY (id) REFERENCES posts; ALTER TABLE {t} DROP CONSTRAINT {n}";
    change(stress, &["likes"], script).await
}

async fn drop_constrained_column(stress: &Stress) -> Checked {
    let script = "ALTER TABLE {t} ADD COLUMN {n} INT; ALTER TABLE {t} ADD CONSTRAINT {n}_key UNIQUE ({n}, id);
        ALTER TABLE {t} ADD CONSTRAINT {n}_check CHECK ({n} < price); ALTER TABLE {t} DROP COLUMN {n}";
    change(stress, &TABLES, script).await
}

async fn change_policies(stress: &Stress) -> Checked {
    change(
        stress,
        &["posts"],
        "CREATE POLICY {n} ON {t} AS RESTRICTIVE USING (id >= 0); DROP POLICY {n} ON {t}",
    )
    .await
}

async fn change_triggers(stress: &Stress) -> Checked {
    let script = "CREATE FUNCTION {n}() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
        CREATE TRIGGER {n} BEFORE INSERT OR UPDATE ON {t} FOR EACH ROW EXECUTE FUNCTION {n}(); DROP TRIGGER {n} ON {t}; DROP FUNCTION {n}";
    change(stress, &TABLES, script).await
}

async fn change_enum(stress: &Stress) -> Checked {
    let script =
        "CREATE TYPE {n} AS ENUM ('calm'); ALTER TABLE {t} ADD COLUMN {n} {n} DEFAULT 'calm'::{n};
        ALTER TYPE {n} RENAME TO {n}_old; ALTER TABLE {t} DROP COLUMN {n}; DROP TYPE {n}_old";
    change(stress, &TABLES, script).await
}

async fn change_other_objects(stress: &Stress) -> Checked {
    // An administrator must say whose rows of a USER table to copy.
    let table = stress.pick(&TABLES);
    let source = match table {
        "notes" => "all_users('default.notes')",
        _ => "{n}.prices",
    };
    let script = "CREATE NAMESPACE {n}; CREATE TYPE {n}.mood AS ENUM ('calm'); CREATE VIEW {n}.prices AS SELECT id, price FROM default.{t};
        CREATE SHARED TABLE {n}.copy AS SELECT id, price FROM {source}; ALTER TABLE {n}.copy RENAME TO renamed;
        DROP VIEW {n}.prices; DROP TABLE {n}.renamed; DROP NAMESPACE {n} CASCADE";
    change(stress, &[table], &script.replace("{source}", source)).await
}
