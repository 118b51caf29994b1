-- A psql script whose output is the same on PostgreSQL and after the move.
INSERT INTO teams (name) VALUES ('Blue');

SET ROLE 'aaaaaaaa-0000-4000-8000-000000000001';
INSERT INTO todos (task) VALUES ('Move') RETURNING *;
SELECT * FROM todos ORDER BY id;
SELECT * FROM teams;
SELECT count(*) FROM profiles;

SET ROLE 'bbbbbbbb-0000-4000-8000-000000000002';
SELECT * FROM tasks;
SELECT count(*) FROM teams;
