CREATE TABLE teams (id int PRIMARY KEY, slug text UNIQUE, region int, number bigint, parent text REFERENCES teams (slug) ON UPDATE CASCADE ON DELETE SET NULL)
CREATE UNIQUE INDEX numbers ON teams (number DESC, region)
CREATE TABLE pages (id int PRIMARY KEY, team text UNIQUE REFERENCES teams (slug) ON UPDATE CASCADE ON DELETE CASCADE)
CREATE TABLE links (id int PRIMARY KEY, page text REFERENCES pages (team) ON UPDATE SET NULL ON DELETE SET NULL)
CREATE TABLE bills (id int PRIMARY KEY, region smallint, number int, FOREIGN KEY (region, number) REFERENCES teams (region, number) DEFERRABLE INITIALLY DEFERRED)
CREATE TABLE pins (id int PRIMARY KEY, team text)
ALTER TABLE pins ADD FOREIGN KEY (team) REFERENCES teams (slug) ON DELETE CASCADE
-- rejected
ALTER TABLE pins ADD FOREIGN KEY (id) REFERENCES teams (region)
ALTER TABLE teams DROP CONSTRAINT teams_slug_key
ALTER TABLE teams DROP COLUMN slug
DROP INDEX numbers
-- random
INSERT INTO teams VALUES ({n}, '{w}', {n} % 2, {n}, NULL)
INSERT INTO teams VALUES ({n}, '{w}', {n} % 2, {n}, '{w}') ON CONFLICT (id) DO UPDATE SET slug = excluded.slug
INSERT INTO pages SELECT id, slug FROM teams WHERE id <= {n} ON CONFLICT DO NOTHING
INSERT INTO pages VALUES ({n}, '{w}')
INSERT INTO links SELECT id, team FROM pages ON CONFLICT (id) DO UPDATE SET page = excluded.page
INSERT INTO bills VALUES ({n}, {n} % 2, {n})
INSERT INTO pins VALUES ({n}, '{w}')
UPDATE teams SET slug = nullif('{w}', 'a') WHERE id = {n}
UPDATE teams SET parent = '{w}' WHERE id > {n}
UPDATE teams SET number = {n} WHERE id = {n}
UPDATE pages SET team = '{w}' WHERE id = {n}
DELETE FROM teams WHERE id = {n}
DELETE FROM bills WHERE id > {n}
DELETE FROM pins WHERE id > {n}
BEGIN; UPDATE teams SET number = number + 10 WHERE id = {n}; UPDATE teams SET number = number % 10; COMMIT
BEGIN; UPDATE teams SET slug = slug || '!' WHERE id = {n}; UPDATE teams SET slug = rtrim(slug, '!') WHERE slug LIKE '%!'; DELETE FROM pages WHERE id = {n}; COMMIT
ALTER TABLE teams ALTER id TYPE bigint USING id + 0
-- state
SELECT * FROM teams ORDER BY id
SELECT * FROM pages ORDER BY id
SELECT * FROM links ORDER BY id
SELECT * FROM bills ORDER BY id
SELECT * FROM pins ORDER BY id
-- compared
SELECT conname, pg_get_constraintdef(oid), conindid::regclass FROM pg_constraint WHERE contype = 'f' ORDER BY 1
ALTER TABLE teams DROP CONSTRAINT teams_slug_key CASCADE
ALTER TABLE teams DROP COLUMN number CASCADE
SELECT conname FROM pg_constraint WHERE contype = 'f' ORDER BY 1
