//! Tests the interactive prompt in a pseudoterminal.

use crate::pseudo_terminal::Terminal;
use crate::test_server::Server;

const CTRL_C: &str = "\x03";
const CTRL_D: &str = "\x04";
const BACKSPACE: &str = "\x7f";
const CTRL_R: &str = "\x12";
const CTRL_U: &str = "\x15";
const UP: &str = "\x1b[A";
const LEFT: &str = "\x1b[D";
const TAB: &str = "\t";
const ENTER: &str = "\r";

fn prompt(server: &Server) -> Terminal {
    let terminal = Terminal::start(server.kalam());
    terminal.wait_for("> ");
    terminal
}

fn host(server: &Server) -> String {
    format!("root@{}> ", server.url.trim_start_matches("http://"))
}

/// Waits for the prompt on the last line that is not empty.
fn wait_for_prompt(terminal: &Terminal, server: &Server) {
    let host = host(server);
    terminal.wait("the prompt", |screen| {
        screen
            .trim_end()
            .lines()
            .last()
            .is_some_and(|line| line.trim_end() == host.trim_end())
    });
}

#[test]
fn statement_spans_lines_until_its_semicolon() {
    let server = Server::start();
    let mut terminal = prompt(&server);
    terminal.send("SELECT 40 +\r");
    terminal.wait_for("… ");
    terminal.send("2 AS answer;\r");
    terminal.wait_for("     42");
    terminal.wait_for("(1 row)");
    wait_for_prompt(&terminal, &server);
    terminal.send(CTRL_D);
    assert!(terminal.wait_for_exit().success());
}

#[test]
fn a_dollar_quoted_body_spans_lines_despite_its_semicolons() {
    let server = Server::start();
    let mut terminal = prompt(&server);
    terminal.send("CREATE FUNCTION f(INT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN\r");
    terminal.wait_for("… ");
    terminal.send("RETURN 1 / $1;\r");
    terminal.wait_for("… RETURN 1 / $1;");
    terminal.send("END; $$; CALL f(0);\r");
    terminal.wait_for("context: function default.f, line 2");
}

#[test]
fn history_is_restored_without_passwords() {
    let server = Server::start();
    let mut terminal = prompt(&server);
    terminal.send("SELECT 'first' AS remembered;\r");
    terminal.wait_for("(1 row)");
    terminal.send("CREATE USER 'bo' WITH PASSWORD 'secret horse' ROLE user;\r");
    terminal.wait_for("User 'bo' created");
    wait_for_prompt(&terminal, &server);
    terminal.send("\\q\r");
    assert!(terminal.wait_for_exit().success());

    let mut terminal = prompt(&server);
    // The `\q` that ended the session is the most recent entry.
    terminal.send(UP);
    terminal.wait_for("> \\q");
    terminal.send(UP);
    terminal.wait_for("> SELECT 'first' AS remembered;");
    terminal.send(CTRL_U);
    terminal.send("\\q\r");
    assert!(terminal.wait_for_exit().success());
    let history = std::fs::read_to_string(server.path("state/kalamdb/history")).unwrap();
    assert!(!history.contains("secret"), "{history}");
}

#[test]
fn tab_completes_from_the_schema() {
    let server = Server::start();
    server.out(&[
        "-c",
        "CREATE NAMESPACE chat; CREATE TABLE chat.messages (id INT PRIMARY KEY, conversation TEXT)",
    ]);
    let mut terminal = prompt(&server);
    let typed = "SELECT conv FROM chat.messages m;";
    terminal.send(typed);
    terminal.wait_for(typed);
    // The first Tab waits for the schema, which loads in the background.
    terminal.send(&LEFT.repeat(typed.len() - "SELECT conv".len()));
    terminal.send(TAB);
    terminal.wait_for("SELECT conversation FROM chat.messages m;");
    terminal.send(ENTER);
    terminal.wait_for("(0 rows)");
    wait_for_prompt(&terminal, &server);
    terminal.send("\\subsc\t");
    terminal.wait_for("> \\subscribe");
}

#[test]
fn ctrl_c_stops_statements_subscriptions_and_live_tables() {
    let server = Server::start();
    server.out(&["-c", "CREATE NAMESPACE c; CREATE TABLE c.t (id INT PRIMARY KEY, v TEXT); INSERT INTO c.t VALUES (1, 'one')"]);
    let mut terminal = prompt(&server);
    terminal.send(
        "SELECT count(*) FROM generate_series(1, 1000000) a, generate_series(1, 1000000) b;\r",
    );
    terminal.wait_for("Ctrl-C cancels");
    terminal.send(CTRL_C);
    terminal.wait_for("cancelled");
    wait_for_prompt(&terminal, &server);

    terminal.send("\\subscribe SELECT * FROM c.t\r");
    terminal.wait_for("live after 1 row;");
    server.out(&["-c", "INSERT INTO c.t VALUES (2, 'two')"]);
    terminal.wait_for("insert  id=2 v=two");
    terminal.send(CTRL_C);
    terminal.wait_for("-- 1 change");
    wait_for_prompt(&terminal, &server);

    let days = "CREATE TABLE c.d (id INT PRIMARY KEY, a DATE[], b DATE[]); INSERT INTO c.d VALUES (1, '{2026-03-01}', '{2026-03-02}')";
    server.out(&["-c", days]);
    for (command, shown) in [
        ("\\subscribe SELECT id, a FROM c.d\r", r#"a=["2026-03-01"]"#),
        ("\\live SELECT id, b FROM c.d\r", r#"["2026-03-02"]"#),
    ] {
        terminal.send(command);
        terminal.wait_for(shown);
        terminal.send(CTRL_C);
        wait_for_prompt(&terminal, &server);
    }

    terminal.send("\\live SELECT * FROM c.t ORDER BY id\r");
    terminal.wait_for("live, 2 rows");
    server.out(&["-c", "UPDATE c.t SET v = 'zwei' WHERE id = 2"]);
    terminal.wait_for("2 │ zwei");
    server.out(&["-c", "INSERT INTO c.t VALUES (3, 'שלום')"]);
    terminal.wait_for("live, 3 rows");
    terminal.send(CTRL_C);
    wait_for_prompt(&terminal, &server);
}

#[test]
fn live_joins_and_aggregates_use_the_namespace_of_the_session() {
    let server = Server::start();
    server.out(&["-c", "CREATE NAMESPACE c; USE c; CREATE TABLE t (id INT PRIMARY KEY, u INT); CREATE TABLE u (id INT PRIMARY KEY, name TEXT);
        INSERT INTO t VALUES (1, 7); INSERT INTO u VALUES (7, 'ann')"]);
    let start = || {
        let mut command = server.kalam();
        command.args(["-n", "c"]);
        let terminal = Terminal::start(command);
        terminal.wait_for("> ");
        terminal
    };

    let mut terminal = start();
    terminal.send("\\subscribe SELECT count(*) AS n FROM t JOIN u ON u.id = t.u\r");
    terminal.wait_for("live after 1 row;");
    server.out(&["-c", "INSERT INTO c.t VALUES (2, 7)"]);
    terminal.wait_for("n=1 → 2");

    let mut terminal = start();
    terminal.send("\\live SELECT t.id, upper(name) AS who FROM t JOIN u ON u.id = t.u\r");
    terminal.wait_for("live, 2 rows");
    server.out(&["-c", "UPDATE c.u SET name = 'anna' WHERE id = 7"]);
    terminal.wait_for("2 │ ANNA");
}

#[test]
fn ten_thousand_rows_go_through_the_pager() {
    let server = Server::start();
    let mut command = server.kalam();
    command.env("KALAM_PAGER", "tail -n 2");
    let mut terminal = Terminal::start(command);
    wait_for_prompt(&terminal, &server);
    terminal.send("SELECT value FROM generate_series(1, 10000);\r");
    terminal.wait_for("(10000 rows)");
    terminal.wait("the end alone", |screen| {
        screen.contains("10000\n") && !screen.contains(" 9998")
    });
    wait_for_prompt(&terminal, &server);
}

#[test]
fn prompt_survives_a_server_restart() {
    let mut server = Server::start_restartable();
    let mut terminal = prompt(&server);
    server.kill();
    terminal.send("SELECT 'gone';\r");
    terminal.wait_for("check that the server is running");
    wait_for_prompt(&terminal, &server);
    server.start_again();
    terminal.send("SELECT 'back' AS again;\r");
    terminal.wait_for("(1 row)");
}

#[test]
fn live_table_follows_resizes_and_changes() {
    let server = Server::start();
    server.out(&["-c", "CREATE NAMESPACE w; CREATE TABLE w.t (id INT PRIMARY KEY); INSERT INTO w.t SELECT value FROM generate_series(1, 30)"]);
    let mut terminal = prompt(&server);
    terminal.send("\\live SELECT * FROM w.t ORDER BY id\r");
    terminal.wait_for("live, rows 1 to 20 of 30");
    terminal.resize(10, 60);
    terminal.wait_for("live, rows 1 to 6 of 30");
    server.out(&["-c", "INSERT INTO w.t VALUES (31)"]);
    terminal.wait_for("live, rows 26 to 31 of 31");
    terminal.wait_for("\n 31");
    terminal.send(CTRL_C);
    wait_for_prompt(&terminal, &server);
}

#[test]
fn live_queries_resume_after_a_server_restart() {
    let mut server = Server::start_restartable();
    server.out(&[
        "-c",
        "CREATE NAMESPACE c; CREATE TABLE c.t (id INT PRIMARY KEY); INSERT INTO c.t VALUES (1)",
    ]);
    let mut terminal = prompt(&server);
    terminal.send("\\subscribe SELECT * FROM c.t\r");
    terminal.wait_for("live after 1 row;");
    server.kill();
    terminal.wait_for("-- connection lost; reconnecting");
    server.start_again();
    server.out(&["-c", "INSERT INTO c.t VALUES (2)"]);
    terminal.wait_for("  id=2");
    terminal.send(CTRL_C);
    wait_for_prompt(&terminal, &server);

    terminal.send("\\live SELECT * FROM c.t ORDER BY id\r");
    terminal.wait_for("live, 2 rows");
    server.kill();
    terminal.wait_for("offline, 2 rows");
    server.start_again();
    server.out(&["-c", "INSERT INTO c.t VALUES (3)"]);
    terminal.wait_for("live, 3 rows");
    terminal.send(CTRL_C);
    wait_for_prompt(&terminal, &server);
}

#[test]
fn ctrl_c_at_the_password_prompt_restores_the_terminal() {
    let server = Server::start();
    let mut command = server.kalam();
    command.args(["--user", "ann"]);
    let mut terminal = Terminal::start(command);
    terminal.wait_for("Password for ann");
    terminal.send(CTRL_C);
    assert_eq!(terminal.wait_for_exit().code(), Some(130));
    assert!(terminal.is_in_normal_mode());
}

#[test]
fn rejected_stored_password_is_prompted_for() {
    let server = Server::start();
    let create = "CREATE USER 'ann' WITH PASSWORD 'correct horse' ROLE user";
    server.out(&["-c", create]);
    let login = [
        "login",
        "work",
        "--url",
        server.url.as_str(),
        "--user",
        "ann",
    ];
    server.out(&[&login[..], &["--password", "correct horse"]].concat());
    let alter = "ALTER USER 'ann' SET PASSWORD 'another horse'";
    server.out(&["--user", "root", "-c", alter]);
    for args in [vec!["--instance", "work"], login.to_vec()] {
        let mut command = server.kalam();
        command.args(&args);
        let mut terminal = Terminal::start(command);
        terminal.wait_for("Password for ann");
        terminal.send("another horse\r");
        match args[0] {
            "login" => terminal.wait_for("saved the login for ann at"),
            _ => terminal.wait_for("\nann@"),
        }
    }
    let me = [
        "--instance",
        "work",
        "-F",
        "csv",
        "-c",
        "SELECT CURRENT_USER() AS me",
    ];
    assert_eq!(server.out(&me), "me\nann\n");
}

#[test]
fn rows_are_shown_when_there_is_no_pager() {
    let server = Server::start();
    let mut command = server.kalam();
    command.env("KALAM_PAGER", "no-such-pager -x");
    let mut terminal = Terminal::start(command);
    wait_for_prompt(&terminal, &server);
    terminal.send("SELECT value FROM generate_series(1, 100);\r");
    terminal.wait_for("   100\n(100 rows)");
    wait_for_prompt(&terminal, &server);
}

#[test]
fn history_survives_a_kill() {
    let server = Server::start();
    let mut terminal = prompt(&server);
    terminal.send("SELECT 'kept' AS word;\r");
    terminal.wait_for("(1 row)");
    drop(terminal);
    let mut terminal = prompt(&server);
    terminal.send(UP);
    terminal.wait_for("> SELECT 'kept' AS word;");
}

#[test]
fn whole_table_changes_need_confirmation() {
    let server = Server::start();
    server.out(&[
        "-c",
        "CREATE NAMESPACE y; CREATE TABLE y.t (id INT PRIMARY KEY)",
    ]);
    let mut terminal = prompt(&server);
    terminal.send("DROP TABLE y.t;\r");
    terminal.wait_for("Continue? [y/N]");
    terminal.send("n\r");
    terminal.wait_for("was not confirmed");
    wait_for_prompt(&terminal, &server);
    terminal.send("DROP TABLE y.t;\r");
    terminal.wait("the second question", |screen| {
        screen.matches("Continue? [y/N]").count() == 2
    });
    terminal.send("y\r");
    terminal.wait_for("dropped");
}

#[test]
fn unicode_text_is_edited_and_displayed() {
    let server = Server::start();
    let mut terminal = prompt(&server);
    // Backspace deletes one grapheme, and the family emoji is a single grapheme.
    terminal.send("SELECT 'שלום 日本語 👩‍👩‍👧' AS words;");
    terminal.wait_for("AS words;");
    terminal.send(&LEFT.repeat("' AS words;".len()));
    terminal.send(BACKSPACE);
    terminal.send("🎉");
    terminal.wait_for("🎉' AS words;");
    terminal.send(ENTER);
    terminal.wait_for("(1 row)");
    terminal.wait("the row", |screen| {
        let rows = screen.lines().filter(|line| line.starts_with(" שלום"));
        rows.map(str::trim).eq(["שלום 日本語 🎉"])
    });
}

#[test]
fn history_is_searched_backwards() {
    let server = Server::start();
    let mut terminal = prompt(&server);
    for (statement, row) in [
        ("SELECT 'needle';\r", "\n needle"),
        ("SELECT 'hay';\r", "\n hay"),
    ] {
        terminal.send(statement);
        terminal.wait_for(row);
        wait_for_prompt(&terminal, &server);
    }
    terminal.send(CTRL_R);
    terminal.wait_for("(history: )");
    terminal.send("needle");
    terminal.wait_for(") SELECT 'needle';");
    // The match is copied into the line, where it can be edited.
    terminal.send(ENTER);
    let line = format!("{}SELECT 'needle';", host(&server));
    terminal.wait("it twice", |screen| screen.matches(&line).count() == 2);
    terminal.send(ENTER);
    terminal.wait("the answer twice", |screen| {
        screen.matches("\n needle").count() == 2
    });
}

#[test]
fn an_editor_changes_the_last_statement() {
    let server = Server::start();
    let mut command = server.kalam();
    command.env("EDITOR", "sed -i s/before/after/");
    let mut terminal = Terminal::start(command);
    wait_for_prompt(&terminal, &server);
    terminal.send("SELECT 'before' AS word;\r");
    terminal.wait_for("(1 row)");
    wait_for_prompt(&terminal, &server);
    terminal.send("\\e\r");
    terminal.wait_for(" after\n(1 row)");
}

#[test]
fn a_statement_is_watched_until_ctrl_c() {
    let server = Server::start();
    let mut terminal = prompt(&server);
    terminal.send("SELECT 'seen' AS word \\watch 0.01\r");
    terminal.wait("it several times", |screen| {
        screen.matches(" seen").count() > 2
    });
    terminal.send(CTRL_C);
    wait_for_prompt(&terminal, &server);
}

#[test]
fn meta_command_keeps_the_pending_statement() {
    let server = Server::start();
    server.out(&[
        "-c",
        "CREATE NAMESPACE n; CREATE TABLE n.t (id INT PRIMARY KEY); INSERT INTO n.t VALUES (1), (2)",
    ]);
    let mut terminal = prompt(&server);
    terminal.send("DELETE FROM n.t\r");
    terminal.wait_for("… ");
    terminal.send("\\d n.t\r");
    terminal.wait_for("id");
    // The pending statement is restored for further editing.
    terminal.wait("it twice", |screen| {
        screen.matches("DELETE FROM n.t").count() == 2
    });
    terminal.send("WHERE id = 1;\r");
    terminal.wait_for("Deleted 1 row");
    wait_for_prompt(&terminal, &server);
    terminal.send("exit\r");
    assert!(terminal.wait_for_exit().success());
}

#[test]
fn unchanged_editor_buffer_is_not_run_again() {
    let server = Server::start();
    server.out(&[
        "-c",
        "CREATE NAMESPACE n; CREATE TABLE n.t (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), a INT)",
    ]);
    let mut command = server.kalam();
    command.env("EDITOR", "true");
    let mut terminal = Terminal::start(command);
    wait_for_prompt(&terminal, &server);
    terminal.send("INSERT INTO n.t (a) VALUES (1);\r");
    terminal.wait_for("Inserted 1 row");
    wait_for_prompt(&terminal, &server);
    terminal.send("\\e\r");
    terminal.wait_for("No changes were made");
    wait_for_prompt(&terminal, &server);
    terminal.send("SELECT count(*) || ' in all' AS answer FROM n.t;\r");
    terminal.wait_for(" 1 in all");
}

#[test]
fn ctrl_c_cancels_a_confirmation() {
    let server = Server::start();
    let mut terminal = prompt(&server);
    terminal.send("DROP NAMESPACE nowhere;\r");
    terminal.wait_for("Continue? [y/N]");
    terminal.send(CTRL_C);
    terminal.wait_for("cancelled");
    wait_for_prompt(&terminal, &server);
}
