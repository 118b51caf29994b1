-- Tables. Read policies depend only on the primary key, so every key includes the room.
-- Deleting a room also deletes its members, invitations and messages. STREAM tables cannot have foreign keys.

CREATE NAMESPACE chat_app;

CREATE TABLE chat_app.rooms (
  id TEXT PRIMARY KEY,
  name TEXT NOT NULL,
  owner TEXT DEFAULT CURRENT_USER()
) WITH (TYPE='SHARED');
CREATE INDEX rooms_by_owner ON chat_app.rooms (owner);

CREATE TABLE chat_app.members (
  room TEXT REFERENCES chat_app.rooms ON DELETE CASCADE,
  name TEXT DEFAULT CURRENT_USER(),
  PRIMARY KEY (room, name)
) WITH (TYPE='SHARED');
CREATE INDEX members_by_name ON chat_app.members (name);

-- An invitation includes the room's name, because the guest cannot read the room yet.
CREATE TABLE chat_app.invitations (
  room TEXT REFERENCES chat_app.rooms ON DELETE CASCADE,
  guest TEXT,
  host TEXT NOT NULL DEFAULT CURRENT_USER(),
  room_name TEXT NOT NULL,
  PRIMARY KEY (room, guest)
) WITH (TYPE='SHARED');
CREATE INDEX invitations_by_guest ON chat_app.invitations (guest);

-- The assistant sets `answers` and `is_writing`. A question gets one reply, even if it is redelivered.
CREATE TABLE chat_app.messages (
  room TEXT REFERENCES chat_app.rooms ON DELETE CASCADE,
  id BIGINT DEFAULT SNOWFLAKE_ID(),
  author TEXT NOT NULL DEFAULT CURRENT_USER(),
  body TEXT NOT NULL,
  sent_at TIMESTAMP NOT NULL DEFAULT NOW(),
  answers BIGINT,
  is_writing BOOLEAN NOT NULL DEFAULT false,
  PRIMARY KEY (room, id),
  CONSTRAINT one_answer UNIQUE (room, answers)
) WITH (TYPE='SHARED');

-- Presence: a user has a row here while their browser is connected to the room.
CREATE TABLE chat_app.online (
  room TEXT,
  name TEXT DEFAULT CURRENT_USER(),
  PRIMARY KEY (room, name)
) WITH (TYPE='STREAM', TTL_SECONDS=600, ACCESS_LEVEL='PUBLIC', ON_DISCONNECT='DELETE');

-- Typing indicators, which expire after four seconds.
CREATE TABLE chat_app.typing (
  room TEXT,
  author TEXT DEFAULT CURRENT_USER(),
  PRIMARY KEY (room, author)
) WITH (TYPE='STREAM', TTL_SECONDS=4, ACCESS_LEVEL='PUBLIC');

-- Shows whether the assistant is running. The table holds no room data, so it needs no policies.
CREATE TABLE chat_app.agents (
  name TEXT NOT NULL DEFAULT CURRENT_USER()
) WITH (TYPE='STREAM', TTL_SECONDS=600, ACCESS_LEVEL='PUBLIC', WRITE_LEVEL='SERVICE', ON_DISCONNECT='DELETE');
