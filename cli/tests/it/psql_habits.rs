//! The options and meta-commands that psql users expect.

use crate::pseudo_terminal::Terminal;
use crate::test_server::Server;

fn with_tables() -> Server {
    let server = Server::start();
    server.out(&[
        "-c",
        "CREATE NAMESPACE chat;
         CREATE SHARED TABLE chat.rooms (id INT PRIMARY KEY, name TEXT CHECK (name <> '')) WITH (ACCESS_LEVEL='PUBLIC');
         CREATE SHARED TABLE chat.messages (id INT PRIMARY KEY, room INT REFERENCES chat.rooms ON DELETE CASCADE);
         CREATE INDEX by_name ON chat.rooms (name DESC);
         COMMENT ON TABLE chat.rooms IS 'where people meet';
         CREATE VIEW chat.room_names AS SELECT name FROM chat.rooms;
         CREATE TABLE memos (id INT PRIMARY KEY);
         INSERT INTO chat.rooms VALUES (1, 'kitchen'), (2, NULL)",
    ]);
    server
}

#[test]
fn a_command_can_start_with_a_comment() {
    let output = Server::start().out(&["-F", "csv", "-c", "-- a comment\nSELECT 1 AS one"]);
    assert_eq!(Vec::from_iter(output.lines()), ["one", "1"]);
}

#[test]
#[ignore = "slow"]
fn tables_are_listed_by_pattern_and_described() {
    let server = with_tables();
    for (command, expected) in [
        ("\\dt", "messages room_names rooms memos"),
        ("\\dt chat", "messages room_names rooms"),
        ("\\dt ME*s", "messages memos"),
        ("\\dt \"ME\"*", ""),
        ("\\dt c*.room?", "rooms"),
        ("\\dt memos", "memos"),
        ("\\dt system.tab*s", "table_schemas table_sizes tables"),
        ("\\dv", "room_names"),
    ] {
        let listed = server.out(&["-Atc", command]);
        let mut names = Vec::from_iter(listed.lines().map(|line| line.split('|').nth(1).unwrap()));
        let mut expected = Vec::from_iter(expected.split_whitespace());
        names.sort_unstable();
        expected.sort_unstable();
        assert_eq!(names, expected, "{command}");
    }
    assert_eq!(
        server.run(&["-c", "\\dt nothing"], "").status.code(),
        Some(1)
    );
    let commands = [
        "-c",
        "\\c chat",
        "-c",
        "\\d rooms",
        "-c",
        "\\d+ chat.room*",
        "-c",
        "\\d messages",
    ];
    insta::assert_snapshot!(server.out(&commands));
    assert_eq!(
        server
            .out(&["-F", "csv", "-c", "\\d chat.rooms"])
            .lines()
            .count(),
        3
    );

    server.out(&[
        "-c",
        "CREATE USER 'ann' WITH PASSWORD 'correct-horse' ROLE user",
    ]);
    let ann = ["-u", "ann", "--password", "correct-horse"];
    let described = server.out(&[&ann[..], &["-c", "\\d+ chat.rooms"]].concat());
    assert!(
        described.contains("CHECK") && !described.contains("messages"),
        "{described}"
    );
    let as_root = [
        "-n",
        "chat",
        "-At",
        "-c",
        "\\c - root",
        "-c",
        "SELECT CURRENT_USER(), count(*) FROM messages",
    ];
    assert_eq!(server.out(&[&ann[..], &as_root].concat()), "root|0\n");
}

#[test]
fn output_options_and_copy_follow_psql() {
    let server = with_tables();
    let rooms = "SELECT * FROM chat.rooms ORDER BY id";
    let bare = server.run(&["-Atc", rooms], "");
    assert_eq!(
        (bare.stdout.as_slice(), bare.stderr.len()),
        (&b"1|kitchen\n2|\n"[..], 0)
    );
    assert_eq!(
        server.out(&["-c", "\\a", "-c", rooms]),
        "id|name\n1|kitchen\n2|\n"
    );
    assert!(server.out(&["-xc", rooms]).contains("name │ kitchen"));

    let path = server.path("rooms.txt");
    let copy = |rest: &str| {
        server.out(&[
            "-c",
            &format!("\\copy {}", rest.replace("FILE", path.to_str().unwrap())),
        ])
    };
    copy(
        "(SELECT id + 2 AS id, name FROM chat.rooms ORDER BY id) TO 'FILE' WITH CSV DELIMITER E'\\t' NULL AS 'none'",
    );
    assert_eq!(
        std::fs::read_to_string(&path).unwrap(),
        "3\tkitchen\n4\tnone\n"
    );
    copy("chat.rooms from 'FILE' delimiter E'\\t' csv null 'none'");
    assert_eq!(
        copy("(SELECT * FROM chat.rooms WHERE id > 2 ORDER BY id) to stdout csv header"),
        "id,name\n3,kitchen\n4,\n"
    );

    let mut command = server.kalam();
    command.args(["-c", "\\x auto", "-c", "SELECT 7 AS narrow, 8 AS b"]);
    command.args(["-c", "SELECT 9 AS wide, repeat('x', 300) AS b"]);
    let mut terminal = Terminal::start(command);
    terminal.wait_for("narrow │ b");
    terminal.wait_for("wide │ 9");
    assert!(terminal.wait_for_exit().success());
}

#[test]
fn a_user_sees_the_type_and_ttl_of_a_table() {
    let server = Server::start();
    server.out(&["-c", "CREATE STREAM TABLE s (n INT) WITH (TTL_SECONDS=60); CREATE USER 'ann' WITH PASSWORD 'correct-horse'"]);
    let shown = server.out(&[
        "-u",
        "ann",
        "--password",
        "correct-horse",
        "-F",
        "table",
        "-c",
        "\\d s",
    ]);
    assert!(shown.contains("Type: STREAM (TTL_SECONDS=60)\n"), "{shown}");
}
