-- Conversations, and the topic through which the worker answers them. Each user sees only their own rows.
CREATE NAMESPACE ai;

-- The web app generates the ids, so that it can write without a network.
CREATE USER TABLE ai.conversations (
  id UUID PRIMARY KEY,
  title TEXT NOT NULL CHECK (length(title) <= 100),
  position BIGINT NOT NULL DEFAULT SNOWFLAKE_ID()
);

-- A question and its answer. The worker only updates this row, so a deleted question cannot come back.
CREATE USER TABLE ai.turns (
  conversation_id UUID REFERENCES ai.conversations ON DELETE CASCADE,
  id UUID,
  position BIGINT NOT NULL DEFAULT SNOWFLAKE_ID(),
  question TEXT NOT NULL CHECK (length(question) <= 8000),
  attachment FILE CONSTRAINT text_of_at_most_200_kb
    CHECK (attachment ->> 'mime' = 'text/plain' AND (attachment ->> 'size')::BIGINT <= 200000),
  answer TEXT NOT NULL DEFAULT '',
  -- No final status is longer than `waiting`, so a user with a full quota can still store it.
  status TEXT NOT NULL DEFAULT 'waiting'
    CHECK (status IN ('waiting', 'thinking', 'done', 'stopped', 'failed', 'unpaid')),
  PRIMARY KEY (conversation_id, id)
);

-- The questions of one conversation are answered in order, and different conversations concurrently.
CREATE TOPIC ai.questions RETENTION_HOURS 72;
ALTER TOPIC ai.questions ADD SOURCE ai.turns ON INSERT WITH (ordering_key = 'conversation_id');
ALTER TOPIC ai.questions SET MAX_ATTEMPTS 3 FOR GROUP 'assistant';
