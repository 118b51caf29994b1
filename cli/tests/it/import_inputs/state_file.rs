//! Tests when an import keeps its state file and how the file is used.

use kalam_link::{Json, SqlRequest, Transport, json};

use super::Table;

const ABORT_ON_FIRST_REJECT: &str = "--max-rejects 0 --batch-rows 1 --in-flight 1";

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
    let generated = "id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), n INT";
    let table = Table::with(generated);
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
