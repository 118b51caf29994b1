-- Replaces the column `title` by `heading`, for all users.
USE app;

-- A write that is too large for one command cannot produce messages.
ALTER TOPIC changes DROP SOURCE notes ON UPDATE;
ALTER TABLE notes ADD COLUMN heading TEXT;
UPDATE notes SET heading = to_heading(title);
ALTER TABLE notes DROP COLUMN title;
ALTER TOPIC changes ADD SOURCE notes ON UPDATE WITH (payload = 'key');

ALTER TABLE posts ADD COLUMN heading TEXT;
UPDATE posts SET heading = to_heading(title);
ALTER TABLE posts DROP COLUMN title;
