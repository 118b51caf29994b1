-- The table for the transport's option `branches`. Apply it after migration.sql.
-- A branch is a run of messages that are not in `ai.messages`. `parent` is the position of their predecessor, or 0.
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
