//! Tests when an import keeps its state file and how the file is used.

use kalam_link::{Json, SqlRequest, Transport, json};

use super::{Outcome, Table};

const ABORT_ON_FIRST_REJECT: &str = "--max-rejects 0 --batch-rows 1 --in-flight 1";
const GENERATED_KEY: &str = "id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), n INT";

/// Returns a table whose import has stored the row 1, and then stopped at an invalid row.
fn interrupted(options: &str) -> Table {
    let table = Table::with(GENERATED_KEY);
    let arguments = format!("in.csv {ABORT_ON_FIRST_REJECT}{options}");
    table
        .import(&arguments, "n\n1\nx\n2\n")
        .prints("--max-rejects");
    table
}

/// Imports `in.csv` again without emptying the table. The outcome has the column `n`.
fn repeat(table: &Table, options: &str) -> Outcome {
    let arguments = format!("import in.csv --into t --batch-rows 1 {options}");
    let ran = table.node.run(&Vec::from_iter(arguments.split(' ')));
    let query = "SELECT n FROM t ORDER BY n";
    let export = table.node.run(&["export", "--no-header", "--query", query]);
    let rows = export.stdout;
    Outcome { ran, rows }
}

#[tokio::test]
async fn changed_file_does_not_start_over_if_that_repeats_rows() {
    let table = interrupted("");
    std::fs::write(table.node.path("in.csv"), "n\n1\n2\n").unwrap();
    repeat(&table, "--resume")
        .fails_with_rows("1\n")
        .prints("another size or modification time");
    repeat(&table, "--on-conflict nothing")
        .fails_with_rows("1\n")
        .prints("would store rows twice");
    table.change_to(GENERATED_KEY);
    repeat(&table, "--on-conflict error").succeeds_with_rows("1\n2\n");
}

#[tokio::test]
async fn resume_does_not_report_rows_that_the_table_lacks() {
    let table = interrupted("");
    table.sql("DELETE FROM t WHERE true");
    let outcome = repeat(&table, "--resume")
        .fails_with_rows("2\n")
        .prints("lacks 1 of the rows");
    assert!(!outcome.ran.stderr.contains("imported 2"), "{outcome:?}");
    table.change_to(GENERATED_KEY);
    repeat(&table, "--resume").fails("dropped and created again");
}

#[tokio::test]
async fn other_writers_do_not_fail_a_resume_and_older_rows_hide_no_deleted_row() {
    let table = Table::with(GENERATED_KEY);
    std::fs::write(table.node.path("in.csv"), "n\n1\nx\n2\n").unwrap();
    let resume_after = |sql: &str| {
        table.sql("DELETE FROM t WHERE true; INSERT INTO t (n) VALUES (8)");
        repeat(&table, "--max-rejects 0 --in-flight 1").fails_with_rows("1\n8\n");
        table.sql(sql);
        repeat(&table, "--resume")
    };
    for sql in [
        "INSERT INTO t (n) VALUES (9)",
        "UPDATE t SET n = n + 10 WHERE true",
        "DELETE FROM t WHERE n = 8",
    ] {
        resume_after(sql).prints("imported 2 rows into t");
    }
    resume_after("DELETE FROM t WHERE n = 1")
        .fails_with_rows("2\n8\n")
        .prints("lacks 1 of the rows");
}

#[tokio::test]
async fn resume_with_on_conflict_restores_deleted_rows() {
    let table = Table::with("n INT PRIMARY KEY");
    for action in ["update", "nothing"] {
        let arguments = format!("in.csv {ABORT_ON_FIRST_REJECT} --on-conflict {action}");
        table
            .import(&arguments, "n\n1\nx\n2\n")
            .fails_with_rows("1\n");
        table.sql("DELETE FROM t WHERE true");
        repeat(&table, &format!("--resume --on-conflict {action}"))
            .fails_with_rows("1\n2\n")
            .prints("imported 2 rows into t, 1 rejected");
    }
}

#[tokio::test]
async fn resume_names_the_option_that_differs() {
    let table = interrupted("");
    for (options, hint) in [
        ("--resume --create", "resume without --create;"),
        ("--resume -n other", "the same --into and --namespace;"),
        ("--resume --date-order n=dmy", "without --date-order;"),
    ] {
        repeat(&table, options).fails_with_rows("1\n").prints(hint);
    }
}

#[tokio::test]
async fn resume_truncates_only_its_own_rejects_file() {
    let other = "an unrelated line\n".repeat(100);
    for (name, is_kept) in [("rejects", false), ("other", true)] {
        let table = interrupted(" --rejects rejects");
        let path = table.node.path(name);
        let before = std::fs::read_to_string(&path).unwrap_or_default();
        std::fs::write(&path, format!("{before}{other}")).unwrap();
        repeat(&table, &format!("--resume --rejects {name}")).fails_with_rows("1\n2\n");
        let after = std::fs::read_to_string(path).unwrap();
        assert_eq!(&after, if is_kept { &other } else { &before });
    }
}

#[tokio::test]
async fn run_that_stored_nothing_leaves_no_state_and_a_fixed_file_starts_over() {
    let table = Table::with("id INT PRIMARY KEY, v VARCHAR(1)");
    let (arguments, state) = (
        format!("in.csv {ABORT_ON_FIRST_REJECT}"),
        table.node.path("in.csv.import-state"),
    );
    table
        .import(&arguments, "id,v\n1,long\n")
        .fails("--max-rejects");
    assert!(!state.exists());
    table
        .import(&arguments, "id,v\n1,a\n2,long\n")
        .fails_with_rows("1,a\n");
    assert!(state.exists());
    table
        .import(&arguments, "id,v\n1,a\n2,b\n")
        .succeeds_with_rows("1,a\n2,b\n")
        .prints("starting over");
    assert!(!state.exists());
}

#[tokio::test]
async fn state_without_reading_options_resumes_with_the_same_statements() {
    let table = Table::with("id INT PRIMARY KEY, day DATE");
    let text = "{\"id\":1,\"day\":1}\nbroken\n{\"id\":2,\"day\":2}\n";
    let arguments = format!("in.jsonl {ABORT_ON_FIRST_REJECT}");
    table
        .import(&arguments, text)
        .fails_with_rows("1,1970-01-02\n");
    let path = table.node.path("in.jsonl.import-state");
    let mut state: Json = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    state["plan"].as_object_mut().unwrap().remove("reading");
    state["plan"]["csv"] = json!({"no_header": false, "delimiter": ",", "null": ""});
    std::fs::write(path, state.to_string()).unwrap();
    let in_flight = SqlRequest {
        sql: r#"INSERT INTO t ("day", "id") VALUES ($1,$2)"#.to_owned(),
        params: Some(vec![json!(2), json!(2)]),
        request_id: Some(format!("{}-2", state["import_id"].as_str().unwrap())),
        ..SqlRequest::default()
    };
    table
        .node
        .client
        .request(in_flight, Transport::Http)
        .await
        .unwrap();
    let ran = table.node.run(&[
        "import",
        "in.jsonl",
        "--into",
        "t",
        "--batch-rows",
        "1",
        "--resume",
    ]);
    assert!(
        ran.stderr.starts_with("imported 2 rows into t, 1 rejected"),
        "{ran:?}"
    );
}

#[tokio::test]
async fn late_resume_fails_only_if_it_could_store_rows_twice() {
    let table = Table::with(GENERATED_KEY);
    let resume_late = |change: &dyn Fn(&mut Json)| {
        let path = table.node.path("in.csv.import-state");
        table
            .import(&format!("in.csv {ABORT_ON_FIRST_REJECT}"), "n\n1\nx\n2\n")
            .prints("--max-rejects");
        let mut state: Json = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        change(&mut state);
        std::fs::write(&path, state.to_string()).unwrap();
        let ran = table.node.run(&[
            "import",
            "in.csv",
            "--into",
            "t",
            "--batch-rows",
            "1",
            "--resume",
        ]);
        let is_refused = ran.stderr.contains("could be stored twice");
        if is_refused {
            std::fs::remove_file(path).unwrap();
        }
        (is_refused, table.rows().lines().count())
    };
    let crashed = |state: &mut Json| {
        state["saved_ms"] = json!(0);
        state["is_settled"] = json!(false);
    };
    assert_eq!(
        resume_late(&|state| state["saved_ms"] = json!(0)),
        (false, 2)
    );
    assert_eq!(resume_late(&crashed), (true, 1));
    // A run after the crash does not renew the request ids.
    assert_eq!(
        resume_late(&|state| state["unsettled_ms"] = json!(0)),
        (true, 1)
    );
    table.change_to("n INT PRIMARY KEY");
    assert_eq!(resume_late(&crashed), (false, 2));
}
