//! Tests non-interactive use: `-c`, `-f` and standard input.

use crate::test_server::Server;

fn stderr(output: &std::process::Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn local_server_is_found_and_root_signs_in() {
    let server = Server::start();
    let output = server.run(&["-c", "\\conninfo"], "");
    let expected = format!("Connected to {} as root.\n", server.url);
    assert_eq!(stderr(&output), expected);
    assert_eq!(output.status.code(), Some(0));
}

#[test]
fn results_are_on_stdout_and_everything_else_on_stderr() {
    let server = Server::start();
    let script = "CREATE NAMESPACE s;\nCREATE TABLE s.t (id INT PRIMARY KEY, v TEXT);\n\
        INSERT INTO s.t VALUES (1, 'a'), (2, NULL);\nUSE s;\nSELECT * FROM t ORDER BY id;\n";
    let output = server.run(&["--format", "csv"], script);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "id,v\n1,a\n2,\n");
    assert!(
        stderr(&output).contains("Inserted 2 row(s)"),
        "{}",
        stderr(&output)
    );
    let output = server.run(&["-c", "SELECT 1 AS a"], "");
    assert_eq!(String::from_utf8_lossy(&output.stdout), " a\n───\n 1\n");
    assert_eq!(stderr(&output), "(1 row)\n");
    let output = server.run(
        &[
            "-q",
            "-n",
            "s",
            "-F",
            "ndjson",
            "-c",
            "SELECT v FROM t WHERE id = $1",
            "-p",
            "2",
        ],
        "",
    );
    assert_eq!(String::from_utf8_lossy(&output.stdout), "{\"v\":null}\n");
    assert_eq!(stderr(&output), "");
}

#[test]
#[ignore = "slow"]
fn a_script_of_a_hundred_statements_gives_the_same_bytes_each_time() {
    let server = Server::start();
    let mut script = String::from(
        "CREATE NAMESPACE IF NOT EXISTS h;\nDROP TABLE IF EXISTS h.t;\nCREATE TABLE h.t (id INT PRIMARY KEY, v TEXT);\n",
    );
    for id in 0..48 {
        script += &format!(
            "INSERT INTO h.t VALUES ({id}, 'text {id}; ''quoted''');\nSELECT * FROM h.t WHERE id = {id};\n"
        );
    }
    script += "SELECT count(*) AS n FROM h.t;\n";
    let path = server.path("hundred.sql");
    std::fs::write(&path, script).unwrap();
    let path = path.to_str().unwrap();
    for format in ["table", "expanded", "json", "ndjson", "csv", "markdown"] {
        let first = server.out(&["--format", format, "-f", path]);
        let second = server.out(&["--format", format, "-f", path]);
        assert_eq!(first, second);
        assert!(first.contains("text 47; 'quoted'"), "{first}");
    }
}

#[test]
fn exit_codes_reflect_the_outcome() {
    let server = Server::start();
    let check = |args: &[&str], code: i32, message: &str| {
        let output = server.run(args, "");
        assert!(
            stderr(&output).contains(message),
            "{args:?}: {}",
            stderr(&output)
        );
        assert_eq!(output.status.code(), Some(code), "{args:?}");
    };
    check(&["-c", "SELECT 1"], 0, "");
    check(
        &["-c", "SELECT * FROM default.nothing"],
        1,
        "[TABLE_NOT_FOUND]",
    );
    check(&["--nothing"], 2, "unexpected argument");
    check(
        &["--user", "nobody", "--password", "wrong", "-c", "SELECT 1"],
        3,
        "cannot sign in",
    );
    check(
        &[
            "--url",
            "http://127.0.0.1:1",
            "--password",
            "x",
            "-c",
            "SELECT 1",
        ],
        3,
        "check that the server is running",
    );
    check(
        &["--user", "nobody", "-c", "SELECT 1"],
        3,
        "a password is required",
    );
    check(&["-c", "\\nothing"], 1, "unknown command `\\nothing`");
}

#[test]
fn script_stops_at_its_first_error_or_continues() {
    let server = Server::start();
    let script = "SELECT 1 AS a;\nSELECT\n  nothing_here;\nSELECT 2 AS b;\n";
    let path = server.path("errors.sql");
    std::fs::write(&path, script).unwrap();
    let path = path.to_str().unwrap();
    let stopped = server.run(&["-F", "csv", "-f", path], "");
    assert_eq!(String::from_utf8_lossy(&stopped.stdout), "a\n1\n");
    assert!(
        stderr(&stopped).contains("errors.sql:2: error: "),
        "{}",
        stderr(&stopped)
    );
    let all = server.run(&["-F", "csv", "--on-error", "continue", "-f", path], "");
    assert_eq!(String::from_utf8_lossy(&all.stdout), "a\n1\nb\n2\n");
    assert_eq!(all.status.code(), Some(1));
}

#[test]
fn error_position_is_marked() {
    let server = Server::start();
    let output = server.run(&["-c", "SELECT 1 +;"], "");
    let text = stderr(&output);
    assert!(text.contains("1 │ SELECT 1 +\n  │"), "{text}");
    assert!(text.contains("[INVALID_SQL]"), "{text}");
}

#[test]
fn a_transaction_is_sent_as_a_whole() {
    let server = Server::start();
    let script = "CREATE NAMESPACE x; CREATE TABLE x.t (id INT PRIMARY KEY);\n\
        BEGIN;\nINSERT INTO x.t VALUES (1);\nINSERT INTO x.t VALUES (1);\nCOMMIT;\n";
    let output = server.run(&[], script);
    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    assert_eq!(
        server.out(&["-F", "csv", "-c", "SELECT count(*) AS n FROM x.t"]),
        "n\n0\n"
    );
}

#[test]
fn variables_output_files_and_commands_work_in_scripts() {
    let server = Server::start();
    let file = server.path("out.csv");
    let script = format!(
        "\\format csv\n\\set who 'it''s me'\n\\o {}\nSELECT :'who' AS who;\n\\o\nSELECT 2 AS two \\g\n\\echo done\n",
        file.display()
    );
    let output = server.run(&[], &script);
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "two\n2\ndone\n",
        "{}",
        stderr(&output)
    );
    assert_eq!(std::fs::read_to_string(file).unwrap(), "who\nit's me\n");
}

#[test]
fn a_script_may_begin_with_a_byte_order_mark() {
    let server = Server::start();
    let output = server.run(&["-F", "csv"], "\u{feff}SELECT 1 AS a;\n");
    assert_eq!(stderr(&output), "");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "a\n1\n");
}

#[test]
fn null_stays_distinct_from_empty_when_the_format_changes() {
    let server = Server::start();
    let both = "SELECT NULL AS a, '' AS b";
    let expanded = server.out(&["-F", "csv", "-c", &format!("{both} \\gx")]);
    assert!(expanded.contains("a │ NULL\nb │ \n"), "{expanded}");
    assert_eq!(server.out(&["-F", "csv", "-c", both]), "a,b\n,\"\"\n");
}

#[test]
fn explain_takes_the_parameters_of_its_query() {
    let server = Server::start();
    server.out(&[
        "-c",
        "CREATE NAMESPACE e; CREATE TABLE e.t (id INT PRIMARY KEY)",
    ]);
    let explain = "\\explain SELECT id FROM e.t WHERE id = $1";
    let plan = server.out(&["-c", explain, "-c", "\\dn", "-p", "7"]);
    assert!(plan.contains("physical_plan"), "{plan}");
}

#[test]
fn parameters_arrive_as_they_are_written() {
    let server = Server::start();
    let columns =
        "id INT PRIMARY KEY, j JSON, n DECIMAL(38, 2), d DOUBLE, raw BYTES, e EMBEDDING(2)";
    let create = format!("CREATE NAMESPACE p; CREATE TABLE p.t ({columns})");
    server.out(&["-c", &create]);
    let check = |column: &str, value: &str, expected: &str| {
        let sql = format!(
            "INSERT INTO p.t (id, {column}) VALUES (1, $1) \
             ON CONFLICT (id) DO UPDATE SET {column} = $1 RETURNING {column} AS a"
        );
        let found = server.out(&["-q", "-F", "ndjson", "-c", &sql, "-p", value]);
        assert_eq!(found, format!("{{\"a\":{expected}}}\n"), "{value}");
    };
    let object = r#"{"id": 12345678901234567890123, "a": 1.50}"#;
    check("j", object, &kalam_link::json!(object).to_string());
    check("j", "[2.50]", "\"[2.50]\"");
    check(
        "n",
        "12345678901234567890123",
        "\"12345678901234567890123.00\"",
    );
    check("n", "12345678901234567.89", "\"12345678901234567.89\"");
    check("d", "0.10000000000000001", "0.1");
    check("raw", "[0, 255]", "[0,255]");
    check("e", "[0.5, -1]", "[0.5,-1.0]");
    let product = ["-F", "csv", "-c", "SELECT $1 * 2 AS a", "-p"];
    for (number, double) in [
        ("1.50", "3.0"),
        ("15e-1", "3.0"),
        ("3.141592653589793", "6.283185307179586"),
    ] {
        let found = server.out(&[&product[..], &[number]].concat());
        assert_eq!(found, format!("a\n{double}\n"));
    }
}

#[test]
fn names_in_meta_commands_are_lower_case_unless_quoted() {
    let server = Server::start();
    server.out(&[
        "-c",
        "CREATE NAMESPACE notes; CREATE TABLE notes.pages (id INT PRIMARY KEY, \"Title\" TEXT); \
         INSERT INTO notes.pages VALUES (1, 'one')",
    ]);
    for name in ["Notes", "\"notes\""] {
        let tables = server.out(&["-F", "csv", "-c", &format!("\\dt {name}")]);
        assert!(tables.contains("notes,pages,"), "{tables}");
    }
    let copy = "\\copy Notes.Pages (ID, \"Title\") to stdout (format csv)";
    assert_eq!(server.out(&["-c", copy]), "id,Title\n1,one\n");
}

#[test]
fn login_is_saved_and_removed() {
    let server = Server::start();
    server.out(&[
        "-c",
        "CREATE USER 'ann' WITH PASSWORD 'correct horse' ROLE user",
    ]);
    let saved = server.run(
        &[
            "login",
            "work",
            "--url",
            &server.url,
            "--user",
            "ann",
            "--password",
            "correct horse",
        ],
        "",
    );
    assert!(
        stderr(&saved).contains(&format!(
            "saved the login for ann at {} as `work`",
            server.url
        )),
        "{}",
        stderr(&saved)
    );
    let info = server.run(&["--instance", "work", "-c", "\\conninfo"], "");
    assert!(stderr(&info).ends_with("as ann.\n"), "{}", stderr(&info));
    assert_eq!(server.run(&["logout", "work"], "").status.code(), Some(0));
    assert_eq!(
        server
            .run(&["--instance", "work", "-c", "\\conninfo"], "")
            .status
            .code(),
        Some(3)
    );
}

#[test]
fn broken_pipe_is_not_an_error() {
    let server = Server::start();
    let mut command = std::process::Command::new("sh");
    let binary = env!("CARGO_BIN_EXE_kalam");
    let line = format!(
        "'{binary}' --url '{}' --password \"$0\" -F csv -c 'SELECT 1' -c 'SELECT 2' | true",
        server.url
    );
    let password = std::fs::read_to_string(server.path("data/root-credential")).unwrap();
    let output = command
        .args(["-c", &line, password.trim()])
        .output()
        .unwrap();
    assert_eq!(stderr(&output), "");
}

#[test]
fn broken_pipe_does_not_stop_later_statements() {
    let server = Server::start();
    let script = "SELECT 1 AS a; CREATE NAMESPACE gone; SELECT 2 AS a; CREATE TABLE gone.t (id INT PRIMARY KEY)";
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = server.kalam();
    let status = command.args(["-c", script]).stdout(writer).status();
    assert_eq!(status.unwrap().code(), Some(0));
    assert_eq!(
        server.out(&["-F", "csv", "-c", "SELECT count(*) AS n FROM gone.t"]),
        "n\n0\n"
    );
}

#[test]
fn broken_pipe_is_not_an_error_for_subcommands() {
    let server = Server::start();
    server.out(&[
        "-c",
        "CREATE NAMESPACE gone; CREATE TABLE gone.t (id INT PRIMARY KEY)",
    ]);
    let generate = ["gen", "ts", "--namespace", "gone"];
    for args in [&generate[..], &["bench", "list"]] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let output = server.kalam().args(args).stdout(writer).output().unwrap();
        assert_eq!(stderr(&output), "", "{args:?}");
        assert_eq!(output.status.code(), Some(0), "{args:?}");
    }
}

#[test]
fn empty_environment_variable_counts_as_unset() {
    let server = Server::start();
    let mut command = server.kalam();
    for name in ["URL", "USER", "PASSWORD", "TOKEN", "INSTANCE"] {
        command.env(format!("KALAM_{name}"), "");
    }
    let output = command.args(["-c", "\\conninfo"]).output().unwrap();
    let expected = format!("Connected to {} as root.\n", server.url);
    assert_eq!(stderr(&output), expected);
}

#[test]
fn options_take_precedence_over_the_environment() {
    let server = Server::start();
    let url = server.url.as_str();
    let port = url.rsplit(':').next().unwrap();
    server.out(&[
        "-c",
        "CREATE USER 'ann' WITH PASSWORD 'correct horse' ROLE user",
    ]);
    let ann = ["--user", "ann", "--password", "correct horse"];
    server.out(&[&["login", "work", "--url", url], &ann[..]].concat());
    let user = |args: &[&str]| {
        let mut command = server.kalam();
        command
            .args(args)
            .args(["-F", "csv", "-c", "SELECT CURRENT_USER() AS me"])
            .env("KALAM_URL", "http://127.0.0.1:1")
            .env("KALAM_TOKEN", "nonsense");
        let output = command.output().unwrap();
        assert_eq!(stderr(&output), "", "{args:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert_eq!(user(&["--instance", "work"]), "me\nann\n");
    assert_eq!(user(&[&["--port", port], &ann[..]].concat()), "me\nann\n");
    assert_eq!(user(&[&["--url", url], &ann[..]].concat()), "me\nann\n");
}

#[test]
fn results_go_through_a_program() {
    let server = Server::start();
    let script = "\\o '|tr a-z A-Z'\nSELECT 'loud' AS word;\n\\o\nSELECT 'low' AS word;\n";
    let output = server.run(&["-F", "csv"], script);
    assert_eq!(stderr(&output), "");
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(text, "WORD\nLOUD\nword\nlow\n");
}

#[test]
fn connect_switches_to_another_server() {
    let (server, other) = (Server::start(), Server::start());
    let create = "CREATE USER 'ann' WITH PASSWORD 'correct horse' ROLE user";
    other.out(&["-c", create]);
    let login = [
        "login",
        "other",
        "--url",
        other.url.as_str(),
        "--user",
        "ann",
    ];
    server.out(&[&login[..], &["--password", "correct horse"]].concat());
    let script = "\\connect other\nSELECT CURRENT_USER() AS me;\n";
    let output = server.run(&["-F", "csv"], script);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "me\nann\n");
    let expected = format!("Connected to {} as ann.\n", other.url);
    assert_eq!(stderr(&output), expected);
}

#[test]
fn a_subscription_prints_each_change_until_it_is_interrupted() {
    use std::io::{BufRead as _, BufReader};
    let server = Server::start();
    server.out(&["-c", "CREATE NAMESPACE chat; CREATE TABLE chat.m (id INT PRIMARY KEY, body TEXT); INSERT INTO chat.m VALUES (1, 'old')"]);
    let mut child = server
        .kalam()
        .args([
            "-q",
            "-F",
            "ndjson",
            "-n",
            "chat",
            "-c",
            "SUBSCRIBE TO SELECT id, body FROM m WHERE id < $1",
            "-p",
            "10",
            "-p",
            "for another statement",
        ])
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut next = |expected: &str| {
        let line: serde_json::Value =
            serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
        assert_eq!(
            format!(
                "{} {} {}",
                line["kind"], line["row"]["id"], line["row"]["body"]
            ),
            expected
        );
    };
    next("\"row\" 1 \"old\"");
    server.out(&["-c", "INSERT INTO chat.m VALUES (2, 'new'), (11, 'hidden'); UPDATE chat.m SET body = 'newer' WHERE id = 2; DELETE FROM chat.m WHERE id = 2"]);
    next("\"insert\" 2 \"new\"");
    next("\"update\" 2 \"newer\"");
    let line: serde_json::Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
    assert_eq!(
        (&line["kind"], &line["row"]["id"]),
        (&"delete".into(), &2.into())
    );
    // SAFETY: the call only sends a signal, and the child has not been reaped yet.
    unsafe { libc::kill(child.id().cast_signed(), libc::SIGINT) };
    assert_eq!(child.wait().unwrap().code(), Some(130));
}

#[test]
fn consume_prints_and_acknowledges_each_message_until_it_is_interrupted() {
    use std::io::{BufRead as _, BufReader};
    let server = Server::start();
    let setup =
        "CREATE NAMESPACE chat; CREATE TABLE chat.m (id INT PRIMARY KEY); CREATE TOPIC chat.news;
        ALTER TOPIC chat.news ADD SOURCE chat.m ON INSERT; CREATE USER 'ann' WITH INTERNAL";
    server.out(&["-c", setup]);
    let mut child = server
        .kalam()
        .args(["-q", "-F", "ndjson", "-n", "chat", "-c", "\\consume news g"])
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    for id in 0..2 {
        let insert = format!("EXECUTE AS USER 'ann' (INSERT INTO chat.m VALUES ({id}))");
        server.out(&["-c", &insert]);
        let line: serde_json::Value =
            serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
        let found = serde_json::json!([line["user"], line["op"], line["row"]["id"]]);
        assert_eq!(found, serde_json::json!(["ann", "insert", id]));
    }
    // SAFETY: the call only sends a signal, and the child has not been reaped yet.
    unsafe { libc::kill(child.id().cast_signed(), libc::SIGINT) };
    assert_eq!(child.wait().unwrap().code(), Some(130));
    let lag = server.out(&["-q", "-F", "csv", "-c", "SELECT lag FROM system.topics"]);
    assert_eq!(Vec::from_iter(lag.lines()), ["lag", "0"]);
}
