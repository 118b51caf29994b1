CREATE EXTENSION citext
CREATE TABLE people (id int PRIMARY KEY, email citext UNIQUE CHECK ((email OPERATOR(public.~) '^[a-z]'::public.citext) AND email <> 'BAD'), tag citext, note text)
CREATE TABLE visits (id int PRIMARY KEY, tag text)
ALTER TABLE visits ALTER tag TYPE citext
CREATE VIEW tags AS SELECT id, coalesce(tag, email) AS tag FROM people
CREATE FUNCTION find(wanted citext) RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM people WHERE tag = wanted'
CREATE FUNCTION find_text(wanted text) RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM people WHERE tag = wanted'
CREATE FUNCTION note_change() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF NEW.tag IS DISTINCT FROM OLD.tag THEN NEW.note := OLD.tag; END IF; RETURN NEW; END $$
CREATE TRIGGER note_change BEFORE UPDATE ON people FOR EACH ROW EXECUTE FUNCTION note_change()
CREATE FUNCTION shout(word text) RETURNS citext LANGUAGE sql AS 'SELECT upper(word)'
-- rejected
INSERT INTO people (id, email) VALUES (1, 'Bad')
INSERT INTO people (id, email) VALUES (1, 'Al'), (2, 'aL')
-- random
SELECT shout('{w}'), shout('{w}') = '{w}'
INSERT INTO people VALUES ({n}, '{w}', '{w}', '{w}')
INSERT INTO people VALUES (1{n}, '{w}@x', '{w}') ON CONFLICT (email) DO UPDATE SET tag = excluded.tag RETURNING id, tag = '{w}'
INSERT INTO visits VALUES ({n}, '{w}')
UPDATE people SET tag = '{w}' WHERE email >= '{w}'
DELETE FROM people WHERE email = '{w}'
DELETE FROM visits WHERE tag IN ('{w}', '{w}')
SELECT id, tag = '{w}', tag < '{w}', tag = note, tag = email, tag::text = '{w}', note::citext = '{w}', tag BETWEEN '{w}' AND '{w}' FROM people ORDER BY id
SELECT id, tag LIKE '{w}%', tag ~ '{w}', tag SIMILAR TO '{w}|x', CASE tag WHEN '{w}' THEN 1 END, split_part(email, '@', 1), tag || 'X' = 'ax' FROM people ORDER BY id
SELECT id FROM people WHERE tag = ANY ('{{w},{w}}') ORDER BY tag DESC, id
SELECT id FROM tags WHERE tag = '{w}' ORDER BY id
SELECT tag OPERATOR(public.~~) '{w}%'::public.citext, tag OPERATOR(public.!~~) '{w}', tag OPERATOR(public.=) ANY (ARRAY['{w}'::public.citext, '{w}'::public.citext]) FROM people ORDER BY id
SELECT lower(tag), count(*), min(id) FROM people GROUP BY tag HAVING tag <> '{w}' ORDER BY tag
SELECT count(DISTINCT tag), lower(min(tag)), lower(max(email)) FROM people
SELECT count(*) FROM (SELECT DISTINCT tag FROM people) d
SELECT count(*) FROM (SELECT tag FROM people UNION SELECT tag FROM visits) d
SELECT count(*) FROM (SELECT tag FROM people EXCEPT SELECT tag FROM visits) d
SELECT count(*) FROM (SELECT tag FROM people INTERSECT ALL SELECT tag FROM visits) d
SELECT DISTINCT ON (tag) id FROM people ORDER BY tag, id
SELECT people.id, visits.id FROM people JOIN visits USING (tag) ORDER BY 1, 2
SELECT p.id, v.id FROM people p LEFT JOIN visits v ON v.tag = p.tag ORDER BY 1, 2
SELECT id, tag IN (SELECT tag FROM visits), EXISTS (SELECT 1 FROM visits WHERE tag = people.email) FROM people ORDER BY id
SELECT id FROM people WHERE tag NOT IN (SELECT tag FROM visits) ORDER BY id
SELECT id, count(*) OVER (PARTITION BY tag), rank() OVER (ORDER BY tag) FROM people ORDER BY id
SELECT find('{w}'), find_text('{w}')
-- state
SELECT * FROM people ORDER BY id
-- compared
SELECT attname, format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = 'people'::regclass AND attnum > 0 ORDER BY 1
ALTER TABLE people DROP CONSTRAINT people_email_check
DROP VIEW tags
ALTER TABLE people ALTER email TYPE text
INSERT INTO people (id, email) VALUES (21, 'new'), (22, 'NEW')
