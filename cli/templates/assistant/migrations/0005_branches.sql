-- Branches. An edit or a regeneration moves the replaced messages out of `ai.messages`, so prompts, searches and shares
-- see only the current branch. `parent` is the position of a branch's predecessor, or 0.
-- The columns after `parent` must be those of `ai.messages`, in the same order, so add your own columns to both tables.
CREATE USER TABLE ai.branch_messages (
  branch TEXT,
  parent BIGINT NOT NULL,
  conversation_id TEXT REFERENCES ai.conversations ON DELETE CASCADE,
  id TEXT,
  position BIGINT,
  role TEXT,
  parts JSON,
  metadata JSON,
  text TEXT,
  status TEXT,
  error TEXT,
  request_id TEXT,
  body JSON,
  attempt_id TEXT,
  chunks TEXT,
  PRIMARY KEY (conversation_id, branch, position)
);

-- A move inserts a message into one table before it deletes it from the other. The versions of an edited question share
-- their id and their attachments, which are therefore deleted with the last version.
CREATE OR REPLACE FUNCTION ai.delete_attachments() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF NOT EXISTS (SELECT 1 FROM messages WHERE conversation_id = OLD.conversation_id AND id = OLD.id)
    AND NOT EXISTS (SELECT 1 FROM branch_messages WHERE conversation_id = OLD.conversation_id AND id = OLD.id)
  THEN
    DELETE FROM attachments WHERE conversation_id = OLD.conversation_id AND message_id = OLD.id;
  END IF;
  RETURN NULL;
END
$$;
CREATE TRIGGER delete_attachments AFTER DELETE ON ai.branch_messages
FOR EACH ROW WHEN (OLD.metadata ->> 'hasAttachments' = 'true') EXECUTE FUNCTION ai.delete_attachments();
