-- Optional sample users and rooms: kalam -f seed.sql
-- Use it only on a local server, because these passwords are public.
CREATE USER 'anna' WITH PASSWORD 'Wonderland-1865' ROLE 'user';
CREATE USER 'ben' WITH PASSWORD 'Builder-1999' ROLE 'user';
CREATE USER 'cleo' WITH PASSWORD 'Alexandria-0069' ROLE 'user';
CREATE USER IF NOT EXISTS 'assistant' WITH PASSWORD 'Difference-1822' ROLE 'service';
GRANT IMPERSONATION TO 'assistant';

INSERT INTO chat_app.rooms (id, name, owner) VALUES ('general', 'general', NULL), ('music', 'music', NULL), ('travel', 'travel', NULL);
INSERT INTO chat_app.members (room, name) VALUES
  ('general', 'anna'), ('music', 'anna'), ('travel', 'anna'),
  ('general', 'ben'), ('music', 'ben'), ('travel', 'ben');
INSERT INTO chat_app.profiles (name, display_name) VALUES ('anna', 'Anna Lindgren'), ('ben', 'Ben Okafor');
