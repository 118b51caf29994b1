-- DO blocks, as migration tools write them.
CREATE TABLE users (id int PRIMARY KEY, name text);
DO $$ BEGIN FOR i IN 1..3 LOOP INSERT INTO users VALUES (i, 'user ' || i); END LOOP; END $$;
DO LANGUAGE plpgsql $$ DECLARE n int; BEGIN SELECT count(*) INTO n FROM users; RAISE NOTICE '% users', n; END $$;
DO $$ BEGIN DELETE FROM users; RAISE EXCEPTION 'Dry run'; END $$ LANGUAGE plpgsql; -- error P0001
DO 'BEGIN RETURN; END';
DO $$ BEGIN DELETE FROM users; nonsense; END $$; -- error 42601
BEGIN;
DO $$ BEGIN DELETE FROM users; END $$;
ROLLBACK;

DO $$
BEGIN
  FOR attempt IN 1..2 LOOP
    IF NOT EXISTS (SELECT 1 FROM information_schema.columns WHERE table_schema = 'migrations' AND table_name = 'users' AND column_name = 'email') THEN
      ALTER TABLE users ADD COLUMN email text;
      UPDATE users SET email = id || '@example.com';
      RAISE NOTICE 'added in attempt %', attempt;
    END IF;
  END LOOP;
END $$;
DO $$
BEGIN
  FOR attempt IN 1..2 LOOP
    IF NOT EXISTS (SELECT 1 FROM pg_constraint WHERE conname = 'users_email_key') THEN
      ALTER TABLE users ADD CONSTRAINT users_email_key UNIQUE (email);
    END IF;
    IF EXISTS (SELECT FROM pg_catalog.pg_tables WHERE schemaname = 'migrations' AND tablename = 'sessions') THEN
      RAISE NOTICE 'exists in attempt %', attempt;
    ELSE
      CREATE TABLE sessions (id int PRIMARY KEY, user_id int);
    END IF;
  END LOOP;
END $$;
INSERT INTO users VALUES (4, 'x', '1@example.com'); -- error 23505
DO $$ BEGIN
 ALTER TABLE "sessions" ADD CONSTRAINT "sessions_user_fk" FOREIGN KEY ("user_id") REFERENCES "users"("id") ON DELETE cascade ON UPDATE no action;
EXCEPTION
 WHEN duplicate_object THEN null;
END $$;
DO $$ BEGIN
 ALTER TABLE "sessions" ADD CONSTRAINT "sessions_user_fk" FOREIGN KEY ("user_id") REFERENCES "users"("id") ON DELETE cascade ON UPDATE no action;
EXCEPTION
 WHEN duplicate_object THEN null;
END $$;
INSERT INTO sessions VALUES (1, 9); -- error 23503
DO $$ BEGIN ALTER TABLE users ADD COLUMN email text; EXCEPTION WHEN duplicate_column THEN RAISE NOTICE 'has column'; END $$;
DO $$ BEGIN CREATE TABLE users (id int PRIMARY KEY); EXCEPTION WHEN duplicate_table THEN RAISE NOTICE 'has table'; END $$;
DO $outer$
BEGIN
  FOR attempt IN 1..2 LOOP
    IF NOT EXISTS (SELECT 1 FROM pg_proc WHERE proname = 'lower_email') THEN
      CREATE FUNCTION lower_email() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.email := lower(NEW.email); RETURN NEW; END $$;
    END IF;
    IF NOT EXISTS (SELECT 1 FROM pg_trigger WHERE tgname = 'lower_email' AND tgrelid = 'users'::regclass) THEN
      CREATE TRIGGER lower_email BEFORE INSERT ON users FOR EACH ROW EXECUTE FUNCTION lower_email();
    END IF;
  END LOOP;
  INSERT INTO users VALUES (5, 'five', 'FIVE@example.com');
END $outer$;
SELECT * FROM users ORDER BY id;
