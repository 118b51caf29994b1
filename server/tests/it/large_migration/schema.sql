-- The schema before migration.sql. Members may read the posts of their project, and everyone the comments on a pinned post.
CREATE NAMESPACE app;
USE app;

CREATE USER TABLE notes (id INT PRIMARY KEY, project INT, title TEXT, attachment FILE, edits INT DEFAULT 0);
CREATE SHARED TABLE posts (id INT PRIMARY KEY, project INT, is_pinned BOOLEAN DEFAULT false, title TEXT, attachment FILE, edits INT DEFAULT 0);
CREATE SHARED TABLE comments (id INT PRIMARY KEY, post INT REFERENCES posts, body TEXT);
CREATE SHARED TABLE members (name TEXT, project INT, PRIMARY KEY (name, project));
CREATE INDEX ON notes (project);
CREATE INDEX ON posts (project);

CREATE FUNCTION is_member(wanted INT) RETURNS BOOLEAN LANGUAGE sql STABLE SECURITY DEFINER
  AS 'SELECT EXISTS (SELECT 1 FROM members WHERE project = wanted AND name = current_user())';
CREATE FUNCTION is_on_pinned_post(wanted INT) RETURNS BOOLEAN LANGUAGE sql STABLE SECURITY DEFINER
  AS 'SELECT EXISTS (SELECT 1 FROM posts WHERE id = wanted AND is_pinned)';
CREATE POLICY of_members ON posts FOR SELECT USING (is_member(project));
CREATE POLICY on_pinned_posts ON comments FOR SELECT USING (is_on_pinned_post(post));

CREATE FUNCTION count_edit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.edits := OLD.edits + 1; RETURN NEW; END';
CREATE TRIGGER counted BEFORE UPDATE ON notes FOR EACH ROW EXECUTE FUNCTION count_edit();
CREATE TRIGGER counted BEFORE UPDATE ON posts FOR EACH ROW EXECUTE FUNCTION count_edit();

CREATE TOPIC changes;
ALTER TOPIC changes ADD SOURCE notes ON UPDATE WITH (payload = 'key');
ALTER TOPIC changes ADD SOURCE posts ON DELETE WITH (payload = 'key');

CREATE FUNCTION to_heading(title TEXT) RETURNS TEXT LANGUAGE sql IMMUTABLE AS 'SELECT upper(title)';
