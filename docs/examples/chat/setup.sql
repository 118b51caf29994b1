-- Sets up the chat example. Run it once, as root: kalam -u root -f setup.sql
CREATE NAMESPACE IF NOT EXISTS chat_app;

-- Tables. Read policies depend only on the primary key, so every key includes the room.

CREATE TABLE IF NOT EXISTS chat_app.rooms (
  id TEXT PRIMARY KEY,
  name TEXT NOT NULL,
  owner TEXT DEFAULT CURRENT_USER()
) WITH (TYPE='SHARED');
CREATE INDEX IF NOT EXISTS rooms_by_owner ON chat_app.rooms (owner);

CREATE TABLE IF NOT EXISTS chat_app.members (
  room TEXT,
  name TEXT DEFAULT CURRENT_USER(),
  PRIMARY KEY (room, name)
) WITH (TYPE='SHARED');
CREATE INDEX IF NOT EXISTS members_by_name ON chat_app.members (name);

-- An invitation includes the room's name, because the guest cannot read the room yet.
CREATE TABLE IF NOT EXISTS chat_app.invitations (
  room TEXT,
  guest TEXT,
  host TEXT NOT NULL DEFAULT CURRENT_USER(),
  room_name TEXT NOT NULL,
  PRIMARY KEY (room, guest)
) WITH (TYPE='SHARED');
CREATE INDEX IF NOT EXISTS invitations_by_guest ON chat_app.invitations (guest);

-- The assistant sets `answers` and `is_writing`. A question gets one reply, even if it is redelivered.
CREATE TABLE IF NOT EXISTS chat_app.messages (
  room TEXT,
  id BIGINT DEFAULT SNOWFLAKE_ID(),
  author TEXT NOT NULL DEFAULT CURRENT_USER(),
  body TEXT NOT NULL,
  sent_at TIMESTAMP NOT NULL DEFAULT NOW(),
  answers BIGINT,
  is_writing BOOLEAN NOT NULL DEFAULT false,
  PRIMARY KEY (room, id)
) WITH (TYPE='SHARED');
CREATE UNIQUE INDEX IF NOT EXISTS one_answer ON chat_app.messages (room, answers);

-- Presence: a user has a row here while their browser is connected to the room.
CREATE TABLE IF NOT EXISTS chat_app.online (
  room TEXT,
  name TEXT DEFAULT CURRENT_USER(),
  PRIMARY KEY (room, name)
) WITH (TYPE='STREAM', TTL_SECONDS=600, ACCESS_LEVEL='PUBLIC', ON_DISCONNECT='DELETE');

-- Typing indicators, which expire after four seconds.
CREATE TABLE IF NOT EXISTS chat_app.typing (
  room TEXT,
  author TEXT DEFAULT CURRENT_USER(),
  PRIMARY KEY (room, author)
) WITH (TYPE='STREAM', TTL_SECONDS=4, ACCESS_LEVEL='PUBLIC');

-- Shows whether the assistant is running. The table holds no room data, so it needs no policies.
CREATE TABLE IF NOT EXISTS chat_app.agents (
  name TEXT NOT NULL DEFAULT CURRENT_USER()
) WITH (TYPE='STREAM', TTL_SECONDS=600, ACCESS_LEVEL='PUBLIC', WRITE_LEVEL='SERVICE', ON_DISCONNECT='DELETE');

-- Row-level security. Users can do only what these policies allow.

CREATE POLICY IF NOT EXISTS members_read ON chat_app.rooms FOR SELECT
  USING (id IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()));
CREATE POLICY IF NOT EXISTS anybody_creates ON chat_app.rooms FOR INSERT
  WITH CHECK (owner = CURRENT_USER());
CREATE POLICY IF NOT EXISTS owner_resigns ON chat_app.rooms FOR UPDATE
  USING (owner = CURRENT_USER()) WITH CHECK (owner IS NULL);

CREATE POLICY IF NOT EXISTS members_read ON chat_app.members FOR SELECT
  USING (room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()));
CREATE POLICY IF NOT EXISTS owner_joins ON chat_app.members FOR INSERT
  WITH CHECK (name = CURRENT_USER() AND room IN (SELECT id FROM chat_app.rooms WHERE owner = CURRENT_USER()));
CREATE POLICY IF NOT EXISTS guest_joins ON chat_app.members FOR INSERT
  WITH CHECK (name = CURRENT_USER() AND room IN (SELECT room FROM chat_app.invitations WHERE guest = CURRENT_USER()));
CREATE POLICY IF NOT EXISTS member_leaves ON chat_app.members FOR DELETE
  USING (name = CURRENT_USER());

CREATE POLICY IF NOT EXISTS guest_reads ON chat_app.invitations FOR SELECT
  USING (guest = CURRENT_USER());
CREATE POLICY IF NOT EXISTS members_read ON chat_app.invitations FOR SELECT
  USING (room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()));
CREATE POLICY IF NOT EXISTS members_invite ON chat_app.invitations FOR INSERT
  WITH CHECK (host = CURRENT_USER() AND guest <> CURRENT_USER()
    AND room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()));
CREATE POLICY IF NOT EXISTS guest_answers ON chat_app.invitations FOR DELETE
  USING (guest = CURRENT_USER());

CREATE POLICY IF NOT EXISTS members_read ON chat_app.messages FOR SELECT
  USING (room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()));
CREATE POLICY IF NOT EXISTS members_write ON chat_app.messages FOR INSERT
  WITH CHECK (author = CURRENT_USER() AND answers IS NULL
    AND room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()));
CREATE POLICY IF NOT EXISTS author_edits ON chat_app.messages FOR UPDATE
  USING (author = CURRENT_USER() AND answers IS NULL);

CREATE POLICY IF NOT EXISTS members_read ON chat_app.online FOR SELECT
  USING (room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()));
CREATE POLICY IF NOT EXISTS members_write ON chat_app.online FOR INSERT
  WITH CHECK (name = CURRENT_USER() AND room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()));
-- Users can delete only rows that they can read, and a user who has left a room must still delete their own row.
CREATE POLICY IF NOT EXISTS own_read ON chat_app.online FOR SELECT
  USING (name = CURRENT_USER());
CREATE POLICY IF NOT EXISTS own_delete ON chat_app.online FOR DELETE
  USING (name = CURRENT_USER());

CREATE POLICY IF NOT EXISTS members_read ON chat_app.typing FOR SELECT
  USING (room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()));
CREATE POLICY IF NOT EXISTS members_write ON chat_app.typing FOR INSERT
  WITH CHECK (author = CURRENT_USER() AND room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()));
CREATE POLICY IF NOT EXISTS own_delete ON chat_app.typing FOR DELETE
  USING (author = CURRENT_USER());

-- The topic that the assistant consumes. It covers all rooms.
CREATE TOPIC IF NOT EXISTS chat_app.questions RETENTION_HOURS 24;
ALTER TOPIC chat_app.questions ADD SOURCE chat_app.messages ON INSERT WHERE body LIKE '@assistant %' AND answers IS NULL;

CREATE USER 'anna' WITH PASSWORD 'Wonderland-1865' ROLE 'user';
CREATE USER 'ben' WITH PASSWORD 'Builder-1999' ROLE 'user';
CREATE USER 'cleo' WITH PASSWORD 'Alexandria-0069' ROLE 'user';
CREATE USER 'assistant' WITH PASSWORD 'Difference-1822' ROLE 'service';

INSERT INTO chat_app.rooms (id, name, owner) VALUES ('general', 'general', NULL), ('music', 'music', NULL), ('travel', 'travel', NULL);
INSERT INTO chat_app.members (room, name) VALUES
  ('general', 'anna'), ('music', 'anna'), ('travel', 'anna'),
  ('general', 'ben'), ('music', 'ben'), ('travel', 'ben');
