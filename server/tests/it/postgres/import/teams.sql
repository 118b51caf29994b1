-- A multi-tenant app, which follows supabase.sql.
CREATE ROLE authenticator;
ALTER ROLE authenticator SET pgrst.db_schemas = 'public, private';
CREATE TYPE team_role AS ENUM ('member', 'admin');
CREATE TABLE profiles (
  id uuid PRIMARY KEY REFERENCES auth.users ON DELETE CASCADE,
  name varchar(20) NOT NULL CHECK (char_length(name) > 1),
  is_staff boolean NOT NULL DEFAULT false,
  home_team int
);
CREATE TABLE teams (id int PRIMARY KEY, name text NOT NULL UNIQUE, is_public boolean NOT NULL DEFAULT false);
CREATE TABLE members (
  team_id int REFERENCES teams ON DELETE CASCADE,
  user_id uuid REFERENCES auth.users ON DELETE CASCADE,
  role team_role NOT NULL DEFAULT 'member',
  PRIMARY KEY (team_id, user_id)
);
CREATE TABLE invitations (
  team_id int REFERENCES teams ON DELETE CASCADE,
  email text,
  invited_by uuid DEFAULT auth.uid() REFERENCES auth.users ON DELETE SET NULL,
  PRIMARY KEY (team_id, email)
);
CREATE TABLE tasks (
  id int PRIMARY KEY,
  team_id int NOT NULL REFERENCES teams ON DELETE CASCADE,
  parent_id int REFERENCES tasks ON DELETE SET NULL DEFERRABLE INITIALLY DEFERRED,
  author uuid DEFAULT auth.uid() REFERENCES auth.users ON DELETE CASCADE,
  title text NOT NULL,
  tags text[] NOT NULL DEFAULT '{}',
  is_locked boolean NOT NULL DEFAULT false,
  edits int NOT NULL DEFAULT 0,
  edited_by uuid,
  words tsvector GENERATED ALWAYS AS (to_tsvector('english', title)) STORED
);
CREATE INDEX ON tasks USING gin (words);
CREATE INDEX ON tasks (team_id, id DESC);
CREATE TABLE private.audit (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, actor uuid, title text);
CREATE TABLE plans (name text PRIMARY KEY, price numeric(6, 2), code extensions.citext UNIQUE);
COMMENT ON TABLE plans IS 'Has no row-level security';

CREATE FUNCTION private.is_member(team int) RETURNS boolean LANGUAGE sql STABLE SECURITY DEFINER SET search_path = '' AS $$
  SELECT EXISTS (SELECT 1 FROM public.members WHERE team_id = team AND user_id = (SELECT auth.uid()))
$$;
CREATE FUNCTION private.is_admin(team int, who uuid) RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = public AS $$
DECLARE
  admins int;
BEGIN
  IF who IS NULL THEN
    RETURN false;
  END IF;
  SELECT count(*) INTO admins FROM members m WHERE m.team_id = team AND m.user_id = who AND m.role = 'admin';
  RETURN admins > 0;
END $$;
CREATE FUNCTION private.may_see_invitations(team int) RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = public AS $$
DECLARE
  me uuid := auth.uid();
  staff boolean;
  home profiles.home_team%TYPE;
BEGIN
  SELECT is_staff INTO staff FROM profiles WHERE id = me;
  SELECT home_team INTO home FROM profiles WHERE id = me;
  IF home IS NULL THEN
    RETURN coalesce(staff, false);
  ELSIF home > 3 THEN
    RETURN true;
  END IF;
  PERFORM 1 FROM members WHERE team_id = team AND user_id = me;
  RETURN FOUND;
END $$;
CREATE FUNCTION private.default_title() RETURNS text LANGUAGE plpgsql AS $$ BEGIN RETURN 'By ' || auth.email(); END $$;
ALTER TABLE tasks ALTER title SET DEFAULT private.default_title();
CREATE FUNCTION private.home_team() RETURNS int LANGUAGE sql SECURITY DEFINER SET search_path = public AS $$
  SELECT home_team FROM profiles WHERE id = auth.uid() LIMIT 1
$$;
CREATE FUNCTION create_team(new_id int, new_name text) RETURNS int LANGUAGE plpgsql SECURITY DEFINER SET search_path = public AS $$
DECLARE
  me uuid := auth.uid();
BEGIN
  IF me IS NULL OR auth.role() <> 'authenticated' THEN
    RAISE EXCEPTION 'sign in first';
  END IF;
  INSERT INTO teams (id, name) VALUES (new_id, new_name);
  INSERT INTO members VALUES (new_id, me, 'admin');
  RETURN new_id;
END $$;
CREATE FUNCTION accept_invitation(team int) RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = public AS $$
BEGIN
  DELETE FROM invitations WHERE team_id = team AND email = (auth.jwt() ->> 'email');
  IF NOT FOUND THEN
    RETURN false;
  END IF;
  INSERT INTO members (team_id, user_id) VALUES (team, auth.uid()) ON CONFLICT DO NOTHING;
  RETURN true;
END $$;
CREATE FUNCTION private.count_audits() RETURNS bigint LANGUAGE sql SECURITY DEFINER AS 'SELECT count(*) FROM private.audit';
REVOKE EXECUTE ON FUNCTION private.count_audits FROM PUBLIC;
CREATE FUNCTION track_edit() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  IF OLD.is_locked AND NEW.is_locked THEN
    RAISE EXCEPTION 'task % is locked', OLD.id;
  END IF;
  NEW.edits := OLD.edits + 1;
  NEW.edited_by := auth.uid();
  RETURN NEW;
END $$;
CREATE FUNCTION private.log_edit() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  INSERT INTO private.audit (actor, title) VALUES (auth.uid(), NEW.title);
  RETURN NULL;
END $$;
CREATE TRIGGER log_edit AFTER UPDATE ON tasks FOR EACH ROW EXECUTE FUNCTION private.log_edit();
CREATE TRIGGER track_edit BEFORE UPDATE OF title, is_locked ON tasks FOR EACH ROW EXECUTE FUNCTION track_edit();
CREATE VIEW task_titles WITH (security_invoker = on) AS SELECT t.id, teams.name, title FROM tasks t JOIN teams ON teams.id = team_id;
CREATE VIEW busy_teams WITH (security_invoker = on) AS SELECT name, count(*) AS n FROM task_titles GROUP BY name;
CREATE VIEW my_tasks WITH (security_invoker = on) AS SELECT id FROM tasks WHERE author = auth.uid();

ALTER TABLE profiles ENABLE ROW LEVEL SECURITY;
ALTER TABLE teams ENABLE ROW LEVEL SECURITY;
ALTER TABLE members ENABLE ROW LEVEL SECURITY;
ALTER TABLE invitations ENABLE ROW LEVEL SECURITY;
ALTER TABLE tasks ENABLE ROW LEVEL SECURITY;
CREATE POLICY "Teammates see each other" ON profiles FOR SELECT TO authenticated USING (id = auth.uid() OR EXISTS (
  SELECT 1 FROM members mine JOIN members theirs ON theirs.team_id = mine.team_id WHERE mine.user_id = auth.uid() AND theirs.user_id = profiles.id));
CREATE POLICY own ON profiles FOR UPDATE USING ((SELECT auth.uid()) = id);
CREATE POLICY visitors ON teams FOR SELECT TO anon USING (true);
CREATE POLICY visible ON teams FOR SELECT USING (is_public AND auth.role() = 'authenticated' OR private.is_member(id));
CREATE POLICY home ON teams FOR SELECT USING (id = private.home_team());
CREATE POLICY staff ON invitations FOR SELECT USING ((SELECT is_staff FROM profiles WHERE id = auth.uid()) = true);
CREATE POLICY nearby ON invitations FOR SELECT USING (private.may_see_invitations(team_id));
CREATE POLICY edit ON teams FOR UPDATE USING (private.is_admin(id, auth.uid()) = true);
CREATE POLICY remove ON teams FOR DELETE USING (private.is_admin(id, auth.uid()) AND id > 3);
CREATE POLICY visible ON members FOR SELECT USING (private.is_member(team_id));
CREATE POLICY manage ON members TO authenticated USING (private.is_admin(team_id, auth.uid()));
CREATE POLICY leave ON members FOR DELETE USING (user_id = auth.uid());
CREATE POLICY admins_stay ON members AS RESTRICTIVE FOR DELETE USING (role <> 'admin');
CREATE POLICY received ON invitations FOR SELECT USING (email = auth.jwt() ->> 'email');
CREATE POLICY decline ON invitations FOR DELETE USING (email = auth.email());
CREATE POLICY manage ON invitations USING (private.is_admin(team_id, auth.uid())) WITH CHECK (private.is_admin(team_id, auth.uid()) AND invited_by = auth.uid());
CREATE POLICY visible ON tasks FOR SELECT USING (team_id IN (SELECT team_id FROM members WHERE user_id = auth.uid()));
CREATE POLICY add ON tasks FOR INSERT WITH CHECK (author = auth.uid() AND private.is_member(team_id));
CREATE POLICY edit ON tasks FOR UPDATE USING (private.is_member(team_id));
CREATE POLICY remove ON tasks FOR DELETE USING (author::text = auth.jwt() ->> 'sub' AND NOT is_locked);
CREATE POLICY everything ON tasks TO service_role USING (true);

GRANT SELECT ON ALL TABLES IN SCHEMA public TO authenticated;
GRANT UPDATE (name, home_team) ON profiles TO authenticated;
GRANT UPDATE (name, is_public), DELETE ON teams TO authenticated;
GRANT INSERT, UPDATE (role), DELETE ON members TO authenticated;
GRANT INSERT, DELETE ON invitations TO authenticated;
GRANT INSERT, UPDATE (title, tags, is_locked, author), DELETE ON tasks TO authenticated;

INSERT INTO profiles SELECT id, left(email, 5), email = 'user3@example.com' FROM auth.users;
INSERT INTO teams VALUES (1, 'Red', false), (2, 'Green', false), (3, 'Blue', true);
INSERT INTO members SELECT team, id, CASE right(id::text, 1)::int WHEN team THEN 'admin' ELSE 'member' END::team_role
FROM auth.users, generate_series(1, 3) team WHERE right(id::text, 1)::int - team IN (0, 1);
INSERT INTO invitations VALUES (1, 'user5@example.com', 'aaaaaaaa-0000-4000-8000-000000000001');
INSERT INTO tasks (id, team_id, parent_id, author, title, tags)
SELECT 3 * team_id + right(user_id::text, 1)::int, team_id, 4, user_id, 'Task', '{a,"b c",NULL}' FROM members;
INSERT INTO private.audit (title) VALUES ('Created');
INSERT INTO plans VALUES ('free', 0, 'Free'), ('pro', 9.90, NULL);
