-- The schema with which each case starts. `app` stands for the case's exposed schema, and `hidden` for one that is not exposed.
-- A case begins with `-- open`, or with `-- closed:` and a part of the report. Users run the statements after `-- try:`.
-- A part of the review script follows `-- review:`.
CREATE SCHEMA app;
CREATE SCHEMA hidden;
GRANT USAGE ON SCHEMA app, hidden TO authenticated;
ALTER DEFAULT PRIVILEGES IN SCHEMA app, hidden GRANT ALL ON TABLES TO authenticated;
CREATE TABLE app.bans (who uuid PRIMARY KEY);
CREATE TABLE app.rooms (id int PRIMARY KEY);
CREATE TABLE app.posts (id int PRIMARY KEY, room int, author uuid, body text) PARTITION BY RANGE (id);
CREATE TABLE app.part PARTITION OF app.posts DEFAULT;
INSERT INTO app.bans VALUES ('aaaaaaaa-0000-4000-8000-000000000001');
INSERT INTO app.rooms VALUES (1), (2);
INSERT INTO app.posts SELECT n, n, id, 'post ' || n FROM auth.users, CAST(right(id::text, 1) AS int) n WHERE n < 3;
ALTER TABLE app.posts ENABLE ROW LEVEL SECURITY;
CREATE POLICY everyone ON app.posts USING (true);
CREATE FUNCTION app.reject() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'no'; END $$;
-- try: SELECT * FROM app.bans
-- try: SELECT * FROM app.posts ORDER BY id
-- try: INSERT INTO app.posts VALUES (1{n}, 2, {user}, 'spam')
-- try: UPDATE app.posts SET body = 'edit' WHERE id = 2
-- try: DELETE FROM app.rooms WHERE id = 1

-- open
CREATE POLICY own ON app.posts AS RESTRICTIVE USING (author = (SELECT auth.uid()));

-- open
CREATE POLICY unless_banned ON app.posts AS RESTRICTIVE USING (NOT EXISTS (SELECT 1 FROM app.bans WHERE who = auth.uid()));

-- open
CREATE POLICY by_mail ON app.posts AS RESTRICTIVE FOR UPDATE USING ((SELECT auth.jwt()) ->> 'email' = 'user2@example.com');

-- open
CREATE FUNCTION hidden.count_posts() RETURNS bigint LANGUAGE sql SECURITY DEFINER AS 'SELECT count(*) FROM app.posts';
CREATE TABLE hidden.secrets AS SELECT 1 AS id;
-- try: SELECT hidden.count_posts()
-- try: SELECT * FROM hidden.secrets

-- open
CREATE TABLE public.app_blocks AS TABLE app.bans;
CREATE FUNCTION hidden.is_blocked() RETURNS boolean LANGUAGE sql SECURITY DEFINER AS $$
  SELECT EXISTS (SELECT 1 FROM app_blocks WHERE who = auth.uid()) -- The session's path isn't the function's schema.
$$;
CREATE POLICY unless_blocked ON app.posts AS RESTRICTIVE USING (NOT hidden.is_blocked());

-- open
CREATE FUNCTION app.hint() RETURNS text LANGUAGE sql SET search_path = app, extensions AS $$
  /* It's text. */ SELECT 'call auth.uid(), ' || count(*) FROM bans WHERE who = auth.uid()
$$;
-- try: SELECT app.hint()

-- closed: without its schema
CREATE TABLE public.app_mutes AS TABLE app.bans;
CREATE TABLE hidden.app_mutes (who uuid);
CREATE FUNCTION hidden.is_muted() RETURNS boolean LANGUAGE sql SECURITY DEFINER AS 'SELECT EXISTS (SELECT 1 FROM app_mutes WHERE who = auth.uid())';
CREATE POLICY unless_muted ON app.posts AS RESTRICTIVE USING (NOT hidden.is_muted());

-- closed: the view app.banned uses app.bans with the permissions of its owner
ALTER TABLE app.bans ENABLE ROW LEVEL SECURITY;
CREATE VIEW app.banned AS TABLE app.bans;
CREATE VIEW app.feed WITH (security_invoker) AS SELECT id FROM app.posts WHERE author NOT IN (SELECT who FROM app.banned);
CREATE FUNCTION app.check_ban() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  IF EXISTS (SELECT 1 FROM app."banned" WHERE who = auth.uid()) THEN RAISE 'no'; END IF; RETURN NEW;
END $$;
CREATE TRIGGER check_ban BEFORE INSERT ON app.posts FOR EACH ROW EXECUTE FUNCTION app.check_ban();
-- try: SELECT * FROM app.feed ORDER BY id

-- closed: users cannot read the view hidden.keys
CREATE VIEW hidden.keys AS SELECT 'secret' AS value;
-- try: SELECT * FROM hidden.keys

-- closed: users cannot read the view app.keys
CREATE VIEW app.keys AS SELECT 'secret' AS value;
REVOKE ALL ON app.keys FROM authenticated;
-- try: SELECT * FROM app.keys

-- closed: trigger frozen on table app.part
CREATE TRIGGER frozen BEFORE INSERT ON app.part FOR EACH ROW EXECUTE FUNCTION app.reject();

-- closed: constraint no_spam on table app.part
ALTER TABLE app.part ADD CONSTRAINT no_spam CHECK (body <> 'spam');

-- closed: index app.once
CREATE UNIQUE INDEX once ON app.part (room);

-- closed: the bounds of the partitions of app.years
CREATE TABLE app.years (id int) PARTITION BY LIST (id);
-- try: INSERT INTO app.years VALUES (1)

-- closed: function app.is_staff: it tests the current role
CREATE FUNCTION app.is_staff() RETURNS boolean RETURN current_user::text <> ALL (ARRAY['authenticated']);
CREATE POLICY staff ON app.posts AS RESTRICTIVE USING (app.is_staff());

-- closed: uses pg_catalog.current_setting()
ALTER DATABASE postgres SET site.frozen = 'yes';
SET site.frozen = 'yes';
CREATE FUNCTION app.check_setting() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  IF current_setting('site.frozen', true) = 'yes' THEN RAISE 'no'; END IF; RETURN NEW;
END $$;
CREATE TRIGGER check_setting BEFORE INSERT ON app.posts FOR EACH ROW EXECUTE FUNCTION app.check_setting();

-- closed: access to DELETE on app.bans: the command is closed to users, because the rule keep
CREATE RULE keep AS ON DELETE TO app.bans DO INSTEAD NOTHING;
CREATE FUNCTION app.check_list() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  IF EXISTS (SELECT 1 FROM app.bans WHERE who = auth.uid()) THEN RAISE 'no'; END IF; RETURN NEW;
END $$;
CREATE TRIGGER check_list BEFORE INSERT ON app.posts FOR EACH ROW EXECUTE FUNCTION app.check_list();
-- try: DELETE FROM app.bans

-- closed: access to INSERT on app.comments: the command is closed to users, because it depends on app.muted, and the policy active
CREATE TABLE app.muted AS SELECT who, timestamptz '2999-01-01' AS until FROM app.bans;
ALTER TABLE app.muted ENABLE ROW LEVEL SECURITY;
CREATE POLICY active ON app.muted USING (until > now());
CREATE TABLE app.comments (id int);
CREATE FUNCTION app.check_muted() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  IF EXISTS (SELECT 1 FROM app.muted WHERE who = auth.uid()) THEN RAISE 'no'; END IF; RETURN NEW;
END $$;
CREATE TRIGGER check_muted BEFORE INSERT ON app.comments FOR EACH ROW EXECUTE FUNCTION app.check_muted();
-- try: INSERT INTO app.comments VALUES ({n})

-- closed: access to app.clear(): the routine is closed to users, because it depends on DELETE on app.logs
CREATE TABLE app.logs (room int REFERENCES app.rooms ON DELETE CASCADE);
INSERT INTO app.logs VALUES (1);
CREATE TRIGGER append_only BEFORE DELETE ON app.logs FOR EACH STATEMENT EXECUTE FUNCTION app.reject();
CREATE FUNCTION app.clear() RETURNS void LANGUAGE sql SECURITY DEFINER AS 'DELETE FROM app.logs';
-- try: SELECT app.clear()

-- closed: the constraint is_clean on app.posts is not imported
CREATE FUNCTION app.is_clean(body text) RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN RETURN body <> 'spam'; END $$;
ALTER TABLE app.posts ADD CONSTRAINT is_clean CHECK (app.is_clean(body));

-- closed: infinite recursion
CREATE POLICY circle ON app.posts AS RESTRICTIVE USING (room IN (SELECT room FROM app.posts WHERE author = auth.uid()));

-- closed: applies to only some users
CREATE POLICY personal ON app.posts AS RESTRICTIVE TO "aaaaaaaa-0000-4000-8000-000000000001" USING (false);

-- closed: runs dynamic SQL
CREATE FUNCTION app.count_bans(OUT total bigint) LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'SELECT count(*) FROM app.' || 'bans' INTO total; END $$;
-- try: SELECT app.count_bans()

-- closed: is in a key, and compares differently
CREATE TABLE app.names (name extensions.citext PRIMARY KEY);
INSERT INTO app.names VALUES ('admin');
-- try: INSERT INTO app.names VALUES ('Admin')

-- closed: access to app.drafts
-- review: app.drafts: the rule first on app.drafts is not imported
-- review: app.drafts: the policy second on app.drafts is not imported
-- review: app.drafts: the column app.drafts.host is in a key
-- review: app.drafts: the policy second on app.drafts uses pg_catalog.current_setting()
CREATE TABLE app.drafts (host inet PRIMARY KEY);
ALTER TABLE app.drafts ENABLE ROW LEVEL SECURITY;
CREATE RULE first AS ON DELETE TO app.drafts DO ALSO NOTHING;
CREATE POLICY second ON app.drafts AS RESTRICTIVE USING (current_setting('my.flag', true) = 'on');

-- open
CREATE FUNCTION app.link() RETURNS text LANGUAGE sql AS $$
  SELECT 'https://auth.example.com/' -- Neither auth.users nor current_user is read.
$$;
-- try: SELECT app.link()

-- closed: function app.count_users: it uses auth.users
CREATE FUNCTION app.count_users() RETURNS bigint LANGUAGE sql SECURITY DEFINER AS 'SELECT count(*) FROM "auth"."users"';

-- closed: not imported: trigger uploaded on storage.app_objects
CREATE SCHEMA IF NOT EXISTS storage;
CREATE TABLE storage.app_objects (name text);
CREATE TRIGGER uploaded AFTER INSERT ON storage.app_objects FOR EACH ROW EXECUTE FUNCTION app.reject();

-- closed: function app.index_words: the text search configuration russian is not supported
-- closed: column app.pages.words: it keeps its values, but is no longer generated
CREATE TABLE app.pages (body text, words tsvector GENERATED ALWAYS AS (to_tsvector('german', body)) STORED);
INSERT INTO app.pages VALUES ('Katzen');
CREATE FUNCTION app.index_words() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM to_tsvector('russian', NEW.body); RETURN NEW; END $$;
CREATE TRIGGER index_words BEFORE INSERT ON app.pages FOR EACH ROW EXECUTE FUNCTION app.index_words();

-- open
CREATE FUNCTION app.stem() RETURNS text LANGUAGE sql AS $$ SELECT to_tsvector('pg_catalog.english', 'cats')::text $$;
-- try: SELECT app.stem()

-- open
CREATE TABLE app.notes AS SELECT 1 AS id, 'old' AS body;
ALTER TABLE app.notes ENABLE ROW LEVEL SECURITY;
CREATE POLICY readers ON app.notes FOR SELECT USING (true);
CREATE POLICY writers ON app.notes WITH CHECK (body = 'new');
CREATE POLICY only_two ON app.notes AS RESTRICTIVE WITH CHECK (id = 2);
CREATE POLICY nobody ON app.notes FOR INSERT;
-- try: INSERT INTO app.notes VALUES ({n}, 'new')
-- try: INSERT INTO app.notes VALUES ({n}, 'other')
-- try: UPDATE app.notes SET body = 'new'
-- try: DELETE FROM app.notes
-- try: SELECT * FROM app.notes ORDER BY id

-- open
CREATE TABLE app.folders (id int PRIMARY KEY);
CREATE TABLE app.files (folder int REFERENCES app.folders, CONSTRAINT again FOREIGN KEY (folder) REFERENCES app.folders ON DELETE CASCADE);
INSERT INTO app.folders VALUES (1);
INSERT INTO app.files VALUES (1);
-- try: DELETE FROM app.folders

-- open
CREATE FUNCTION app.nearest() RETURNS bigint LANGUAGE sql SET hnsw.ef_search = 100 SET search_path = app SET statement_timeout = '30s'
  AS 'SELECT count(*) FROM bans';
-- try: SELECT app.nearest()
