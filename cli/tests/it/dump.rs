//! `kalam dump --schema`: a dump loads into an empty server, and describes the same schema there.

use std::path::Path;

use crate::test_server::Server;

fn repository_path(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    root.join(path).display().to_string()
}

/// Loads the dump of `source` into an empty server. Returns the dump and that server.
fn copy_schema(source: &Server) -> (String, Server) {
    let (dump, target) = (source.out(&["dump", "--schema"]), Server::start());
    let path = target.path("schema.sql");
    std::fs::write(&path, &dump).unwrap();
    target.out(&["-f", path.to_str().unwrap()]);
    (dump, target)
}

#[test]
#[ignore = "slow"]
fn the_chat_example_survives_a_round_trip() {
    let source = Server::start();
    let migrations = repository_path("cli/templates/chat/migrations");
    source.out(&["migrate", "up", "--dir", &migrations]);
    source.out(&["-f", &repository_path("cli/templates/chat/seed.sql")]);
    let (dump, target) = copy_schema(&source);
    assert_eq!(target.out(&["dump", "--schema"]), dump);
    for (part, count) in [
        (" TABLE chat_app.messages (", 1),
        ("REFERENCES chat_app.rooms (id) ON DELETE CASCADE", 3),
        ("CREATE POLICY", 26),
        ("ADD SOURCE", 1),
        ("kalam_migrations", 0),
        ("anna", 0),
    ] {
        assert_eq!(dump.matches(part).count(), count, "{part} in\n{dump}");
    }
}

#[test]
fn quoted_names_survive_a_dump_and_an_import() {
    let (source, table) = (Server::start(), r#""Q1's sales""#);
    let setup = format!(
        r#"CREATE TABLE {table} ("Order #" SERIAL PRIMARY KEY, "a.b" INT UNIQUE REFERENCES {table}, "€/kg" INT CHECK ("€/kg" > 0));
        CREATE INDEX ON {table} ("€/kg"); CREATE VIEW v AS SELECT * FROM {table}; INSERT INTO {table} VALUES (1, 1, 3)"#
    );
    source.out(&["-c", &setup]);
    let (dump, target) = copy_schema(&source);
    assert_eq!(target.out(&["dump", "--schema"]), dump);
    let path = source.path("rows.parquet").display().to_string();
    source.out(&["export", table, "--to", &path]);
    target.out(&["import", "--into", table, &path]);
    let select = ["-F", "csv", "-c", "SELECT * FROM v"];
    assert_eq!(target.out(&select), source.out(&select));
}

#[test]
fn arrays_survive_a_dump_and_an_import() {
    let source = Server::start();
    source.out(&["-c", r#"CREATE TABLE t (id INT PRIMARY KEY, s VARCHAR(9)[] DEFAULT '{}', n BIGINT[], at TIMESTAMP[], b BYTEA[], j JSONB[]);
        INSERT INTO t VALUES (1, '{"a,b",NULL}', '{9007199254740993}', '{2026-01-31}', ARRAY[X'00ff'], '{"null",NULL,[1.0]}');
        INSERT INTO t (id) VALUES (2)"#]);
    let (dump, target) = copy_schema(&source);
    assert!(dump.contains("s VARCHAR(9)[] DEFAULT '{}'"), "{dump}");
    for file in ["rows.parquet", "rows.csv", "rows.ndjson"] {
        let path = source.path(file).display().to_string();
        source.out(&["export", "t", "--to", &path]);
        target.out(&["-c", "DELETE FROM t WHERE id > 0"]);
        target.out(&["import", "--into", "t", &path]);
        let select = ["-F", "csv", "-c", "SELECT * FROM t ORDER BY id"];
        assert_eq!(target.out(&select), source.out(&select));
    }
}

#[test]
#[ignore = "slow"]
fn an_awkward_schema_keeps_its_meaning() {
    let source = Server::start();
    source.out(&["-f", &repository_path("cli/tests/samples/schema.sql")]);
    let (dump, target) = copy_schema(&source);
    insta::assert_snapshot!(dump);
    let warnings = String::from_utf8(source.run(&["dump", "--schema"], "").stderr).unwrap();
    assert!(
        warnings.contains("view `shop.broken` is broken"),
        "{warnings}"
    );
    source.out(&["-c", "DROP VIEW shop.broken"]);
    let probe = r#"INSERT INTO shop.items VALUES (1, 10, 20, 30, 40), (2, 11, 21, 31, 41); DELETE FROM shop.items WHERE id = 2;
        SELECT * FROM shop.z_all; SELECT * FROM shop.m_listed; SELECT * FROM "Odd".a_top; SELECT * FROM shop.shadow;
        SELECT * FROM shop.qualified; SELECT * FROM shop.untouched;
        INSERT INTO "Odd"."select" ("primary") VALUES (1) RETURNING *;
        SELECT namespace_id, description FROM system.namespaces ORDER BY 1;
        SELECT table_id, table_type, options, table_comment FROM system.tables ORDER BY 1;
        SELECT table_name, column_name, data_type, default_value, nullable, comment FROM system.columns ORDER BY 1, 2;
        SELECT * FROM system.constraints ORDER BY table_name, constraint_name;
        SELECT index_name, column_names, is_unique FROM system.indexes ORDER BY 1;
        CREATE USER 'ann' WITH PASSWORD 'correct-horse' ROLE user; INSERT INTO shop.locked VALUES (1);
        EXECUTE AS USER 'ann' (SELECT * FROM shop.locked)"#;
    for args in [&["dump", "--schema"][..], &["-F", "csv", "-c", probe]] {
        assert_eq!(target.out(args), source.out(args));
    }
    let one = source.out(&["dump", "--schema", "-n", "Odd"]);
    assert!(
        one.contains("a_top") && !one.contains("CREATE NAMESPACE shop"),
        "{one}"
    );
}

#[test]
fn extensions_and_mapped_indexes_keep_their_definitions() {
    let source = Server::start();
    source.out(&["-c", "CREATE EXTENSION vector; CREATE TABLE t (id INT PRIMARY KEY, a TEXT, j JSONB, e VECTOR(2), v VECTOR);
        CREATE UNIQUE INDEX ON t (lower(a)) WHERE a <> 'it''s'; CREATE INDEX ON t USING gin ((j -> 'k'));
        CREATE INDEX ON t USING hnsw (e vector_l2_ops) WITH (m = 8); ALTER TABLE t RENAME COLUMN a TO b"]);
    let (dump, target) = copy_schema(&source);
    assert_eq!(target.out(&["dump", "--schema"]), dump);
    for part in [
        "CREATE EXTENSION IF NOT EXISTS vector",
        "v VECTOR",
        "(lower(b)) WHERE (b <> 'it''s')",
        "USING gin (((j -> 'k')))",
        "USING hnsw (e vector_l2_ops) WITH (m='8')",
    ] {
        assert!(dump.contains(part), "{part} in\n{dump}");
    }
}

#[test]
fn unvalidated_constraints_and_index_options_are_kept() {
    let source = Server::start();
    source.out(&["-c", "CREATE TABLE t (id INT PRIMARY KEY, parent INT, body TEXT);
        ALTER TABLE t ADD CHECK (id > 0) NOT VALID; ALTER TABLE t ADD FOREIGN KEY (parent) REFERENCES t NOT VALID;
        CREATE INDEX c ON t (parent) INCLUDE (body, id);
        CREATE INDEX z ON t USING fulltext (body) WITH (LANGUAGE = 'english');
        CREATE INDEX a ON t USING fulltext (body) WITH (LANGUAGE = 'simple')"]);
    let (dump, target) = copy_schema(&source);
    assert_eq!(target.out(&["dump", "--schema"]), dump);
    target.out(&["-c", "INSERT INTO t VALUES (7, NULL, 'running')"]);
    let probe = "SELECT count(*) FROM system.constraints WHERE NOT is_validated; SELECT id FROM text_search('t', 'body', 'runs')";
    assert_eq!(target.out(&["-Atc", probe]), "2\n7\n");
    let described = target.out(&["-c", r"\d t"]);
    assert!(described.contains("c (parent) INCLUDE (body, id)"));
}

#[test]
#[ignore = "slow"]
fn routines_survive_a_round_trip_and_triggers_skip_the_imported_rows() {
    let (source, target) = (Server::start(), Server::start());
    source.out(&["-c", "CREATE TABLE t (id INT PRIMARY KEY, note TEXT);
        CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS $f$
        BEGIN
          NEW.note := NEW.note || $$;'$$; -- \\q
          RETURN NEW;
        END; $f$;
        CREATE TRIGGER mark BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION mark();
        CREATE PROCEDURE put(INT, words TEXT DEFAULT 'a') LANGUAGE sql SECURITY DEFINER AS 'INSERT INTO t VALUES ($1, $2)';
        GRANT EXECUTE ON PROCEDURE put TO user; CALL put(1);
        CREATE SHARED TABLE log (at DATETIME PRIMARY KEY); CREATE TOPIC news; ALTER TOPIC news ADD SOURCE t ON INSERT;
        CREATE SCHEDULE tidy CRON '0 3 * * *' AS DELETE FROM public.log WHERE at < $1 -- old
        ; ALTER SCHEDULE tidy PAUSE;
        CREATE SCHEDULE copy FROM TOPIC news WITH (ON_ERROR = 'skip') AS INSERT INTO log SELECT _at FROM batch"]);
    let load = |section| {
        let dump = source.out(&["dump", "--schema", "--section", section]);
        assert_eq!(dump.contains("SCHEDULE"), section == "post-data");
        assert!(target.run(&[], &dump).status.success(), "{dump}");
    };
    let rows = source.path("t.csv").display().to_string();
    source.out(&["-c", &format!(r"\copy default.t to '{rows}'")]);
    load("pre-data");
    target.out(&["-c", &format!(r"\copy default.t from '{rows}'")]);
    load("post-data");
    let dump = ["dump", "--schema"];
    assert_eq!(target.out(&dump), source.out(&dump));
    assert_eq!(
        target.out(&["-Atc", "CALL put(2); SELECT note FROM t"]),
        "a;'\na;'\n"
    );

    assert_eq!(
        target.out(&["-Atc", r"\df public.p*"]),
        "default|put|PROCEDURE|INT, words TEXT DEFAULT 'a'||DEFINER\n"
    );
    assert!(target.out(&["-c", r"\df+ mark"]).contains("RETURN NEW;"));
    let described = target.out(&["-c", r"\d t"]);
    assert!(
        described.contains("Triggers:\n    mark BEFORE INSERT ON"),
        "{described}"
    );
}

#[test]
fn a_disabled_trigger_stays_disabled() {
    let (source, target) = (Server::start(), Server::start());
    source.out(&[
        "-c",
        r#"CREATE TABLE t (id BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY);
        CREATE FUNCTION skip_row() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
        CREATE TRIGGER "Skip it" BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION skip_row();
        ALTER TABLE t DISABLE TRIGGER "Skip it""#,
    ]);
    for section in ["pre-data", "post-data"] {
        let dump = source.out(&["dump", "--schema", "--section", section]);
        assert_eq!(dump.contains("DISABLE TRIGGER"), section == "post-data");
        assert!(target.run(&[], &dump).status.success(), "{dump}");
    }
    let (dump, whole) = copy_schema(&source);
    assert!(dump.contains("GENERATED ALWAYS AS IDENTITY"), "{dump}");
    for copy in [target, whole] {
        assert_eq!(copy.out(&["dump", "--schema"]), dump);
        let insert = "INSERT INTO t OVERRIDING SYSTEM VALUE VALUES (7) RETURNING id";
        assert_eq!(copy.out(&["-Atc", insert]), "7\n");
    }
}

#[test]
fn a_broken_routine_and_its_trigger_become_comments() {
    let source = Server::start();
    source.out(&["-c", "CREATE TABLE t (id INT PRIMARY KEY);
        CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE r t%ROWTYPE; BEGIN RETURN NEW; END $$;
        GRANT EXECUTE ON FUNCTION keep TO user;
        CREATE TRIGGER keep BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION keep(); ALTER TABLE t RENAME TO u"]);
    let (dump, _) = copy_schema(&source);
    assert!(
        dump.contains("-- CREATE FUNCTION \"default\".keep()"),
        "{dump}"
    );
    let warnings = String::from_utf8(source.run(&["dump", "--schema"], "").stderr).unwrap();
    for subject in ["routine `default.keep`", "trigger 'keep' on `default.u`"] {
        assert!(
            (warnings.lines())
                .any(|line| line.starts_with(&format!("Warning: {subject} is broken"))),
            "{warnings}"
        );
    }
}

#[test]
fn a_list_of_bans_loads_after_the_policy_that_reads_it() {
    let source = Server::start();
    source.out(&["-c", "CREATE SHARED TABLE a (id INT PRIMARY KEY);
        CREATE SHARED TABLE ban (name TEXT PRIMARY KEY) WITH (ACCESS_LEVEL='PUBLIC');
        CREATE POLICY read ON ban FOR SELECT USING (true); CREATE POLICY add ON ban FOR INSERT WITH CHECK (true);
        CREATE POLICY p ON a USING (CURRENT_USER() NOT IN (SELECT name FROM ban)) WITH (security_invoker = true)"]);
    let (dump, target) = copy_schema(&source);
    assert_eq!(target.out(&["dump", "--schema"]), dump);
}

#[test]
fn policies_that_read_each_other_load_atomically() {
    let source = Server::start();
    source.out(&["-c", "CREATE SHARED TABLE a (k INT PRIMARY KEY, usr TEXT); CREATE SHARED TABLE b (k INT PRIMARY KEY, usr TEXT);
        CREATE POLICY own ON a USING (usr = CURRENT_USER()); CREATE POLICY own ON b USING (usr = CURRENT_USER());
        CREATE POLICY r ON a AS RESTRICTIVE FOR INSERT WITH CHECK (NOT EXISTS (SELECT 1 FROM b WHERE b.usr = CURRENT_USER() AND b.k = a.k));
        CREATE POLICY r ON b AS RESTRICTIVE FOR INSERT WITH CHECK (NOT EXISTS (SELECT 1 FROM a WHERE a.usr = CURRENT_USER() AND a.k = b.k))"]);
    let (dump, target) = copy_schema(&source);
    let (_, rest) = dump.split_once("\nBEGIN;\n").unwrap();
    let (enclosed, _) = rest.split_once("\nCOMMIT;\n").unwrap();
    assert_eq!(enclosed.matches("CREATE POLICY").count(), 4, "{dump}");
    assert_eq!(target.out(&["dump", "--schema"]), dump);
}

#[test]
fn a_dump_without_a_version_keeps_its_floats_and_closes_changed_policies() {
    let source = Server::start();
    let setup = "CREATE SHARED TABLE t (id INT PRIMARY KEY, f REAL, b BYTES);
        CREATE POLICY changed ON t USING (CAST(b AS TEXT) <> 'hi'); CREATE POLICY same ON t USING (id = 1)";
    source.out(&["-c", setup]);
    let (dump, target) = copy_schema(&source);
    assert_eq!(target.out(&["dump", "--schema"]), dump);

    let (version, statements) = dump.split_once('\n').unwrap();
    assert_eq!(version, "-- KalamDB SQL version 6");
    let (old, target) = (statements.replace("f REAL", "f FLOAT"), Server::start());
    let path = target.path("old.sql");
    std::fs::write(&path, old).unwrap();
    let loaded = target.run(&["-f", path.to_str().unwrap()], "");
    assert!(loaded.status.success());
    let dumped = target.run(&["dump", "--schema"], "");
    let reloaded = String::from_utf8(dumped.stdout).unwrap();
    for part in [
        "f REAL",
        "\nCREATE POLICY changed ON \"default\".t FOR ALL\n  USING (false)",
        "\nCREATE POLICY same ON \"default\".t FOR ALL\n  USING (id = 1)",
    ] {
        assert!(reloaded.contains(part), "{part} in\n{reloaded}");
    }
}
