-- The task list, which both the user and the model can change. The model reads its definition and its comments.
CREATE USER TABLE ai.tasks (
  id UUID PRIMARY KEY DEFAULT gen_random_uuid(),
  title TEXT NOT NULL CHECK (length(title) BETWEEN 1 AND 200),
  due DATE,
  done BOOLEAN NOT NULL DEFAULT false,
  position BIGINT NOT NULL DEFAULT SNOWFLAKE_ID()
);
COMMENT ON TABLE ai.tasks IS 'The task list that the user sees beside the chat. The user can edit it and undo your changes at any time.';
