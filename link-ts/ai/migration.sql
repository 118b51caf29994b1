-- The tables and the topic of kalam-link/ai. Each user sees only their own rows. You can add columns and constraints.
CREATE NAMESPACE ai;

CREATE USER TABLE ai.conversations (
  id TEXT PRIMARY KEY,
  title TEXT NOT NULL,
  position BIGINT NOT NULL DEFAULT SNOWFLAKE_ID()
);

-- The web app inserts a question together with its empty answer. The worker only updates the answer, so a deleted
-- message cannot come back.
CREATE USER TABLE ai.messages (
  conversation_id TEXT REFERENCES ai.conversations ON DELETE CASCADE,
  id TEXT,
  position BIGINT NOT NULL DEFAULT SNOWFLAKE_ID(),
  -- The fields of the AI SDK's UIMessage.
  role TEXT NOT NULL CHECK (role IN ('user', 'assistant')),
  parts JSON NOT NULL,
  metadata JSON,
  -- The text parts, for searches.
  text TEXT NOT NULL DEFAULT '',
  status TEXT NOT NULL DEFAULT 'done' CHECK (status IN ('waiting', 'running', 'done', 'stopped', 'failed')),
  error TEXT,
  -- The latest request for this answer, and its `body` option. A tool approval starts a new request.
  request_id TEXT,
  body JSON,
  -- The attempt that may write this answer, and its chunks until it has finished. Each line is a UIMessageChunk, or
  -- a JSON string that repeats the previous chunk with another `delta`.
  attempt_id TEXT,
  chunks TEXT NOT NULL DEFAULT '',
  PRIMARY KEY (conversation_id, id)
);
CREATE INDEX messages_in_order ON ai.messages (conversation_id, position);

-- Large files. Their parts have the URL `kalam-file:<id>`.
CREATE USER TABLE ai.files (
  conversation_id TEXT REFERENCES ai.conversations ON DELETE CASCADE,
  id TEXT,
  file FILE NOT NULL,
  PRIMARY KEY (conversation_id, id)
);

-- The requests of one conversation are answered in order, and different conversations concurrently.
CREATE TOPIC ai.requests RETENTION_HOURS 72;
ALTER TOPIC ai.requests ADD SOURCE ai.messages ON INSERT WHERE status = 'waiting'
  WITH (payload = 'key', ordering_key = 'conversation_id');
ALTER TOPIC ai.requests ADD SOURCE ai.messages ON UPDATE WHERE status = 'waiting'
  WITH (payload = 'key', ordering_key = 'conversation_id');
-- The worker gives up earlier, so it can still store the failure after a crash in its own last attempt.
ALTER TOPIC ai.requests SET MAX_ATTEMPTS 10 FOR GROUP 'assistant';
