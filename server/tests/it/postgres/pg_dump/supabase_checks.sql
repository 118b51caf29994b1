-- A psql script whose output is the same on PostgreSQL and after the move.
INSERT INTO teams (name) VALUES ('Blue');

SET ROLE 'aaaaaaaa-0000-4000-8000-000000000001';
INSERT INTO todos (task) VALUES ('Move') RETURNING *;
SELECT * FROM todos ORDER BY id;
SELECT * FROM teams;
SELECT count(*) FROM profiles;
SELECT id, uuid FROM projects ORDER BY id;
UPDATE notes SET body = 'c';
\set ON_ERROR_STOP off
UPDATE notes SET is_pinned = true;
INSERT INTO notes VALUES (3, 'd', true);
DELETE FROM notes WHERE project = 1;
\set ON_ERROR_STOP on
SELECT * FROM notes;

SET ROLE 'bbbbbbbb-0000-4000-8000-000000000002';
SELECT * FROM tasks;
SELECT count(*) FROM teams;
