//! Interactive transactions at the prompt and in scripts.

use crate::pseudo_terminal::Terminal;
use crate::test_server::Server;

fn server() -> Server {
    let server = Server::start_restartable();
    server.out(&["-c", "CREATE TABLE t (id INT PRIMARY KEY)"]);
    server
}

fn ids(server: &Server) -> String {
    let csv = server.out(&["-F", "csv", "-c", "SELECT id FROM t ORDER BY id"]);
    csv.lines().skip(1).collect::<Vec<_>>().join(" ")
}

/// Runs a script that continues after errors, and returns its error output.
fn failing(server: &Server, script: &str) -> String {
    let output = server.run(&["--on-error", "continue"], script);
    let errors = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{errors}");
    errors
}

/// Types a line, and waits for `output` and then for a prompt with `marker`.
fn enter(terminal: &mut Terminal, server: &Server, line: &str, output: &str, marker: &str) {
    terminal.send(&format!("{line}\r"));
    let prompt = format!("root@{}{marker}>", server.url.trim_start_matches("http://"));
    terminal.wait(line, |screen| {
        let after = screen.rsplit_once(&format!("> {line}"));
        after
            .is_some_and(|(_, after)| after.contains(output) && after.trim_end().ends_with(&prompt))
    });
}

#[test]
fn a_transaction_spans_commands_and_sources() {
    let server = server();
    let sources = [
        "BEGIN",
        "INSERT INTO t VALUES (1)",
        "\\echo between",
        "SELECT count(*) AS n FROM t",
        "COMMIT",
    ];
    let mut args = vec!["-F", "csv"];
    args.extend(sources.into_iter().flat_map(|source| ["-c", source]));
    assert_eq!(server.out(&args), "between\nn\n1\n");

    let savepoint = "BEGIN; INSERT INTO t VALUES (2); SAVEPOINT a; INSERT INTO t VALUES (1);
        ROLLBACK TO a; INSERT INTO t VALUES (3); COMMIT;";
    assert!(failing(&server, savepoint).contains("CONSTRAINT_VIOLATION"));
    assert_eq!(ids(&server), "1 2 3");
}

#[test]
fn a_script_commits_no_part_of_a_broken_transaction() {
    let server = server();
    let errors = failing(&server, "BEGIN; INSERT INTO t VALUES (1);");
    assert!(errors.contains("COMMIT or ROLLBACK is missing"), "{errors}");
    for (begin, broken, message) in [
        ("BEGIN", "SELECT * FROM absent;", "TABLE_NOT_FOUND"),
        ("BEGIN", "SELECT :unset;", "is not set"),
        (
            "BEGIN",
            "\\copy t from 'rows.csv'",
            "cannot run in a transaction",
        ),
        ("BEGIN SOMETHING", "", "nothing was committed"),
    ] {
        let script = format!(
            "{begin};\n\\set a 1\nINSERT INTO t VALUES (1);\n{broken}\nINSERT INTO t VALUES (2);\nCOMMIT;"
        );
        let errors = failing(&server, &script);
        assert!(errors.contains(message), "{script}: {errors}");
    }
    assert_eq!(ids(&server), "");
}

#[test]
fn ctrl_c_during_a_statement_rolls_the_transaction_back() {
    let server = server();
    let mut terminal = Terminal::start(server.kalam());
    terminal.wait_for("> ");
    let terminal = &mut terminal;
    enter(terminal, &server, "BEGIN;", "started", "*");
    let insert = "INSERT INTO t VALUES (1);";
    enter(terminal, &server, insert, "Inserted", "*");
    terminal.send(
        "SELECT count(*) FROM generate_series(1, 1000000) a, generate_series(1, 1000000) b;\r",
    );
    terminal.wait_for("Ctrl-C cancels");
    terminal.send("\x03");
    terminal.wait_for("!>");
    enter(terminal, &server, "SELECT 1;", "not run", "!");
    enter(terminal, &server, "COMMIT;", "nothing was committed", "");
    assert_eq!(ids(&server), "");
}

#[test]
fn the_prompt_shows_an_open_or_failed_transaction() {
    let mut server = server();
    let mut terminal = Terminal::start(server.kalam());
    terminal.wait_for("> ");
    let terminal = &mut terminal;
    enter(terminal, &server, "BEGIN;", "started", "*");
    enter(
        terminal,
        &server,
        "INSERT INTO t VALUES (1);",
        "Inserted",
        "*",
    );
    assert_eq!(ids(&server), "");
    enter(terminal, &server, "SAVEPOINT a;", "", "*");
    enter(terminal, &server, "SELECT * FROM absent;", "not found", "!");
    enter(terminal, &server, "ROLLBACK TO a;", "", "*");
    enter(terminal, &server, "COMMIT;", "committed", "");

    enter(terminal, &server, "START TRANSACTION;", "started", "*");
    server.kill();
    server.start_again();
    enter(
        terminal,
        &server,
        "INSERT INTO t VALUES (2);",
        "was lost",
        "!",
    );
    enter(
        terminal,
        &server,
        "INSERT INTO t VALUES (3);",
        "not run",
        "!",
    );
    enter(terminal, &server, "ROLLBACK;", "rolled back", "");
    assert_eq!(ids(&server), "1");
}
