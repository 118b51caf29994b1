-- Sharing. No other user can read a USER table, so sharing copies a conversation into SHARED tables. Their owner columns
-- make the copy count towards the user's quota, and delete it with their account.
CREATE SHARED TABLE ai.shares (
  id UUID PRIMARY KEY,
  owner TEXT NOT NULL,
  conversation_id TEXT NOT NULL
) WITH (OWNER_COLUMN = 'owner', ON_PURGE = 'DELETE');

-- Only the text is copied, because a tool's result can quote other conversations. Each attachment has its own row.
CREATE SHARED TABLE ai.shared_messages (
  share_id UUID REFERENCES ai.shares ON DELETE CASCADE,
  position BIGINT,
  owner TEXT NOT NULL,
  role TEXT NOT NULL CHECK (role IN ('user', 'assistant')),
  text TEXT NOT NULL,
  attachment FILE,
  PRIMARY KEY (share_id, position)
) WITH (OWNER_COLUMN = 'owner', ON_PURGE = 'DELETE');

-- The users who have opened a share's link. Without this table, a user could list all shares.
CREATE SHARED TABLE ai.share_readers (
  reader TEXT,
  share_id UUID REFERENCES ai.shares ON DELETE CASCADE,
  PRIMARY KEY (reader, share_id)
) WITH (ACCESS_LEVEL = 'PRIVATE', OWNER_COLUMN = 'reader', ON_PURGE = 'DELETE');

CREATE PROCEDURE ai.open_share(share UUID) LANGUAGE sql SECURITY DEFINER AS $$
  INSERT INTO share_readers (share_id) SELECT id FROM shares WHERE id = share ON CONFLICT DO NOTHING
$$;
GRANT EXECUTE ON PROCEDURE ai.open_share TO user;

CREATE POLICY owner_manages ON ai.shares USING (owner = CURRENT_USER());
CREATE POLICY owner_writes ON ai.shared_messages FOR INSERT
  WITH CHECK (share_id IN (SELECT id FROM ai.shares WHERE owner = CURRENT_USER())) WITH (security_invoker = true);
CREATE POLICY owner_reads ON ai.shared_messages FOR SELECT USING (owner = CURRENT_USER());
CREATE POLICY reader_reads ON ai.shared_messages FOR SELECT
  USING (share_id IN (SELECT share_id FROM ai.share_readers WHERE reader = CURRENT_USER()));
