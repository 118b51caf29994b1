//! Migrations with functions, triggers and DO blocks.

use super::Project;

#[test]
fn rows_that_only_the_migrator_can_read_cause_a_warning() {
    let project = Project::start();
    project.write(
        "1.sql",
        "CREATE TABLE plans (id INT PRIMARY KEY); INSERT INTO plans VALUES (1);",
    );
    project.check("up", 0, "inserts into `plans`, which is a USER table");
    project.write(
        "2.sql",
        "WITH x AS (SELECT 2 AS id) INSERT INTO plans SELECT id FROM x",
    );
    project.check("up", 0, "inserts into `plans`");
    project.write("3.sql", "CREATE TABLE tiers AS SELECT 1 AS id");
    project.check("up", 0, "inserts into `tiers`");
}

#[test]
fn bodies_are_single_steps_and_blocks_test_the_catalog() {
    let project = Project::start();
    let guarded = "DO $do$ BEGIN
          IF NOT EXISTS (SELECT 1 FROM pg_proc WHERE proname = 'twice') THEN
            CREATE FUNCTION twice() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.n := NEW.n * 2; RETURN NEW; END; $$;
          END IF;
          IF NOT EXISTS (SELECT 1 FROM pg_trigger WHERE tgname = 'twice' AND tgrelid = 't'::regclass) THEN
            CREATE TRIGGER twice BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION twice();
          END IF;
          IF NOT EXISTS (SELECT FROM pg_policies WHERE schemaname = 'public' AND policyname = 'p') THEN
            CREATE POLICY p ON t USING (n > 0);
          END IF;
          IF NOT EXISTS (SELECT 1 FROM pg_constraint WHERE conname = 'small') THEN
            ALTER TABLE t ADD CONSTRAINT small CHECK (n < 10);
          END IF;
          IF NOT EXISTS (SELECT 1 FROM pg_type WHERE typname = 'uuid') THEN RAISE 'no uuid'; END IF;
        END $do$;";
    let schema = "CREATE SHARED TABLE t (id INT PRIMARY KEY, n INT);
        CREATE FUNCTION put(INT) RETURNS void LANGUAGE plpgsql AS $$
        BEGIN
          -- Down
          INSERT INTO t VALUES ($1, $1);
        END;
        $$;";
    project.write(
        "1.sql",
        format!("{schema}{guarded}{guarded} CALL put(1); SELECT put(2);"),
    );
    project.check("up", 0, "Applied 1");
    assert_eq!(
        project.sql("SELECT put(3); SELECT sum(n) FROM t").trim(),
        "12"
    );

    project.write("2.sql", "CALL put(5)");
    project.check("up", 1, "context: function default.put, line 4");
    project.write("2.sql", "DO $$ BEGIN DELETE FROM t; RAISE 'DROP'; END $$");
    project.check("up", 1, "was rolled back");
    assert_eq!(project.sql("SELECT sum(n) FROM t"), "12");
    project.write(
        "2.sql",
        "DO $$ BEGIN DROP POLICY p ON t; RAISE 'late'; END $$",
    );
    project.check("up", 1, "was rolled back");
    project.sql("DROP POLICY p ON t");
}
