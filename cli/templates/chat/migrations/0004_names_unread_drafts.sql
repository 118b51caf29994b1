-- Display names, unread counts, drafts and soft deletes.

ALTER TABLE chat_app.messages ADD COLUMN is_draft BOOLEAN NOT NULL DEFAULT false;
ALTER TABLE chat_app.messages ADD COLUMN deleted_at TIMESTAMP;

-- Only the author sees a draft or a deleted message. A restrictive policy applies in addition to `members_read`.
-- The author must keep seeing a deleted message, because an UPDATE fails if it hides the row from its caller.
CREATE POLICY only_author_reads_unpublished ON chat_app.messages AS RESTRICTIVE FOR SELECT
  USING (author = CURRENT_USER() OR (NOT is_draft AND deleted_at IS NULL));
CREATE POLICY author_discards_draft ON chat_app.messages FOR DELETE
  USING (author = CURRENT_USER() AND is_draft);

-- An author can edit, delete and restore a message, but cannot change anything else, such as its time.
REVOKE UPDATE ON chat_app.messages FROM user;
GRANT UPDATE (body, deleted_at) ON chat_app.messages TO user;

CREATE TABLE chat_app.profiles (
  name TEXT PRIMARY KEY DEFAULT CURRENT_USER(),
  display_name TEXT NOT NULL
) WITH (TYPE='SHARED');
CREATE POLICY own_profile ON chat_app.profiles FOR ALL
  USING (name = CURRENT_USER());
CREATE POLICY roommates_read ON chat_app.profiles FOR SELECT
  USING (name IN (SELECT name FROM chat_app.members
    WHERE room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER())))
  WITH (security_invoker = false);

-- The newest message that the user has seen in each room. A USER table is private, so it needs no policies.
CREATE TABLE chat_app.read_markers (
  room TEXT PRIMARY KEY,
  last_read BIGINT NOT NULL
) WITH (TYPE='USER');
