-- The chat's statements for measure-app-queries.py. app_queries/schemas.py defines their tables and :variables.
-- A line with # starts a group. Each statement follows a line with its name and options:
--   member    runs as an ordinary user, to whom policies apply
--   write     changes rows
--   mixed     is not measured, but is the write of the part `mixed` for the reads of its table
--   warm-up   is not measured, but fills the caches by running once for each value of its variable

-- # Rows by key
-- row by key
SELECT * FROM posts WHERE room = :room AND id = :id;
-- row by unique index
SELECT id, name FROM people WHERE badge = :person;
-- EXISTS on a key
SELECT EXISTS (SELECT 1 FROM members WHERE person = :person AND room = :room);

-- # Pages and joins
-- page by key
SELECT * FROM posts WHERE room = :room ORDER BY id DESC LIMIT 50;
-- next page
SELECT * FROM posts WHERE room = :room AND id < :id ORDER BY id DESC LIMIT 20;
-- page by index
SELECT * FROM posts WHERE room = :room ORDER BY sent_at DESC LIMIT 50;
-- page with authors
SELECT p.id, p.body, p.sent_at, a.name FROM posts p JOIN people a ON a.id = p.author WHERE p.room = :room ORDER BY p.id DESC LIMIT 50;
-- page, oldest first
SELECT * FROM (SELECT id, author, body FROM posts WHERE room = :room ORDER BY id DESC LIMIT 20) page ORDER BY id;
-- page of a view
SELECT * FROM signed_posts WHERE room = :room ORDER BY id DESC LIMIT 20;
-- rooms of a person
SELECT r.id, r.name FROM rooms r JOIN members m ON m.room = r.id WHERE m.person = :person ORDER BY r.name;
-- Kysely jsonArrayFrom
SELECT r.name, (SELECT coalesce(json_agg(agg), '[]') FROM (SELECT p.id, p.body FROM posts p WHERE p.room = r.id ORDER BY p.id DESC LIMIT 10) AS agg) AS posts FROM rooms r WHERE r.id = :room;
-- Drizzle with
SELECT r.name, posts.data FROM rooms r LEFT JOIN LATERAL (SELECT coalesce(json_agg(json_build_array(p.id, p.body, a.data) ORDER BY p.id DESC), '[]'::json) AS data FROM (SELECT * FROM posts p WHERE p.room = r.id ORDER BY p.id DESC LIMIT 10) p LEFT JOIN LATERAL (SELECT json_build_array(a.name) AS data FROM (SELECT * FROM people a WHERE a.id = p.author LIMIT 1) a) a ON true) posts ON true WHERE r.id = :room;
-- Prisma include
SELECT t0.name, posts.data FROM rooms t0 LEFT JOIN LATERAL (SELECT COALESCE(JSONB_AGG(data), '[]') AS data FROM (SELECT t3.data FROM (SELECT JSONB_BUILD_OBJECT('id', t2.id, 'body', t2.body) AS data, t2.id FROM (SELECT t1.* FROM posts t1 WHERE t0.id = t1.room) t2) t3 ORDER BY t3.id DESC LIMIT 10) t4) posts ON true WHERE t0.id = :room;
-- page under a policy: member
SELECT * FROM posts WHERE room = :joined ORDER BY id DESC LIMIT 50;

-- # Correlated lookups
-- rooms with last message
SELECT m.room, (SELECT body FROM posts p WHERE p.room = m.room ORDER BY id DESC LIMIT 1) AS last FROM members m WHERE m.person = :person ORDER BY m.room;
-- rooms with LATERAL
SELECT m.room, p.id, p.body FROM members m LEFT JOIN LATERAL (SELECT id, body FROM posts WHERE room = m.room ORDER BY id DESC LIMIT 2) p ON true WHERE m.person = :person ORDER BY m.room, p.id;
-- rooms by activity
SELECT m.room FROM members m WHERE m.person = :person ORDER BY (SELECT max(sent_at) FROM posts p WHERE p.room = m.room) DESC;
-- unread counts
SELECT m.room, count(p.id) FROM members m LEFT JOIN posts p ON p.room = m.room AND p.id > m.last_read WHERE m.person = :person GROUP BY m.room ORDER BY m.room;
-- rooms with unread posts
SELECT m.room FROM members m WHERE m.person = :person AND EXISTS (SELECT 1 FROM posts p WHERE p.room = m.room AND p.id > m.last_read) ORDER BY m.room;
-- last messages under a policy: member
SELECT r.id, (SELECT body FROM posts p WHERE p.room = r.id ORDER BY id DESC LIMIT 1) AS last FROM rooms r WHERE r.id BETWEEN :joined AND :joined + 9 ORDER BY r.id;

-- # Groups and filters
-- filtered page
SELECT id, body FROM posts WHERE room = :room AND body LIKE '%7:%' ORDER BY id DESC LIMIT 5;
-- count of a room
SELECT count(*) FROM posts WHERE room = :room;
-- GROUP BY in a room
SELECT author, count(*), sum(likes) FROM posts WHERE room = :room GROUP BY author ORDER BY author;
-- DISTINCT in a room
SELECT DISTINCT author FROM posts WHERE room = :room ORDER BY author;
-- IN subquery
SELECT id, name FROM rooms WHERE id IN (SELECT room FROM members WHERE person = :person) ORDER BY id;
-- UNION
SELECT person FROM members WHERE room = :room UNION SELECT owner FROM rooms WHERE id = :room ORDER BY 1;
-- running total
SELECT id, sum(likes) OVER (ORDER BY id) AS total FROM posts WHERE room = :room AND id <= 40 ORDER BY id;
-- open to-dos in a USER table: member
SELECT id, title FROM todos WHERE list = :list AND NOT done ORDER BY id;
-- to-do counts in a USER table: member
SELECT done, count(*) FROM todos WHERE list = :list GROUP BY done ORDER BY done;

-- # Small writes
-- INSERT: write
INSERT INTO events (id, room, body) VALUES (:fresh, :room, 'Shall we meet at the station at half past six?');
-- upsert: write
INSERT INTO presence (person, room, visits) VALUES (:person, :room, 1) ON CONFLICT (person) DO UPDATE SET room = excluded.room, visits = presence.visits + 1;
-- UPDATE by key: write
UPDATE posts SET likes = likes + 1 WHERE room = :room AND id = :id;
-- transaction of two writes: write
BEGIN; INSERT INTO events (id, room, body) VALUES (:fresh, :room, 'Shall we meet at the station at half past six?'); UPDATE posts SET likes = likes + 1 WHERE room = :room AND id = :id; COMMIT;

-- # UPDATE of ten rows
-- UPDATE of ten rows: write
UPDATE posts SET likes = likes + 1 WHERE room = :room AND id > 90;

-- # COPY
-- COPY, per row: write
COPY copied FROM STDIN;

-- # Contended transfers
-- function with Zipf 1.5: write
SELECT transfer(:payer, :payee);

-- # Support
-- These writes keep the number of rows constant, so that the faster system does not get more to read.
-- post: mixed
UPDATE posts SET likes = likes + 1 WHERE room = :room AND id = :id;
-- membership: mixed
UPDATE members SET last_read = 191 - last_read WHERE person = :person AND room = :person;
-- person: mixed
UPDATE people SET name = 'person-' || :id::text WHERE id = :person;
-- post under a policy: mixed member
UPDATE posts SET likes = likes + 1 WHERE room = :joined AND id = :id;
-- to-do: mixed member
UPDATE todos SET title = 'Answer letter ' || :id::text WHERE id = :todo;
-- posts: warm-up
SELECT * FROM posts WHERE room = :room;
