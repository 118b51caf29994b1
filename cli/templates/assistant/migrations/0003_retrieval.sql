-- Retrieval. The worker sends attachments whole if they fit into the prompt, and otherwise their best passages.
CREATE USER TABLE ai.attachments (
  conversation_id TEXT REFERENCES ai.conversations ON DELETE CASCADE,
  id BIGINT DEFAULT SNOWFLAKE_ID(),
  message_id TEXT NOT NULL,
  file FILE NOT NULL CHECK ((file ->> 'size')::BIGINT <= 10000000),
  -- The file's text, which the web app extracts.
  content TEXT NOT NULL CHECK (length(content) <= 200000),
  PRIMARY KEY (conversation_id, id)
);

-- An attachment is stored before its question, so a foreign key cannot do this.
CREATE FUNCTION ai.delete_attachments() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  DELETE FROM attachments WHERE conversation_id = OLD.conversation_id AND message_id = OLD.id;
  RETURN NULL;
END
$$;
CREATE TRIGGER delete_attachments AFTER DELETE ON ai.messages
FOR EACH ROW WHEN (OLD.metadata ->> 'hasAttachments' = 'true') EXECUTE FUNCTION ai.delete_attachments();

CREATE USER TABLE ai.passages (
  conversation_id TEXT,
  attachment_id BIGINT,
  number INT,
  body TEXT NOT NULL CHECK (length(body) <= 1000),
  -- Once you have chosen a model, EMBEDDING(n) is smaller and faster.
  embedding VECTOR,
  embedding_model TEXT NOT NULL DEFAULT '',
  PRIMARY KEY (conversation_id, attachment_id, number),
  FOREIGN KEY (conversation_id, attachment_id) REFERENCES ai.attachments ON DELETE CASCADE
);
CREATE INDEX passages_by_word ON ai.passages USING fulltext (body) WITH (LANGUAGE = 'english');
CREATE INDEX messages_by_word ON ai.messages USING fulltext (text) WITH (LANGUAGE = 'english');

-- Passages overlap, so that a sentence at a boundary is complete in one of them.
CREATE PROCEDURE ai.attach(conversation TEXT, message TEXT, upload JSON, extracted TEXT) LANGUAGE plpgsql AS $$
DECLARE
  attachment BIGINT;
BEGIN
  INSERT INTO attachments (conversation_id, message_id, file, content) VALUES (conversation, message, upload, extracted)
  RETURNING id INTO attachment;
  INSERT INTO passages (conversation_id, attachment_id, number, body)
  SELECT conversation, attachment, n, substr(extracted, n * 800 + 1, 1000)
  FROM generate_series(0, (length(extracted) - 1) / 800) AS numbers (n);
END
$$;

-- Returns the best passages of some attachments, by reciprocal rank fusion. The third ranking is the start of the
-- newest attachment, because a question such as "Summarise this" matches nothing useful. `meaning` is the question's
-- embedding, or NULL.
CREATE FUNCTION ai.best_passages(conversation TEXT, ids BIGINT[], question TEXT, meaning VECTOR, model TEXT, wanted INT)
RETURNS TABLE (attachment_id BIGINT, number INT, body TEXT) LANGUAGE sql STABLE AS $$
  SELECT attachment_id, number, body FROM (
    SELECT attachment_id, number, body, row_number() OVER (ORDER BY _score DESC, attachment_id DESC, number) AS place
    FROM text_search('passages', 'body', question, 'natural')
    WHERE conversation_id = conversation AND attachment_id = ANY (ids)
    UNION ALL
    SELECT attachment_id, number, body, row_number() OVER (ORDER BY embedding <=> meaning, number) FROM passages
    WHERE conversation_id = conversation AND attachment_id = ANY (ids) AND embedding_model = model AND meaning IS NOT NULL
    UNION ALL
    SELECT attachment_id, number, body, 1 + row_number() OVER (ORDER BY attachment_id DESC, number) FROM passages
    WHERE conversation_id = conversation AND attachment_id = ANY (ids)
  ) places GROUP BY attachment_id, number, body ORDER BY sum(1::float8 / place) DESC, attachment_id DESC, number LIMIT wanted
$$;

-- The model's tool. It runs on behalf of the user, so it cannot find anyone else's messages.
CREATE FUNCTION ai.search_conversations(conversation TEXT, question TEXT) RETURNS TABLE (title TEXT, excerpt TEXT)
LANGUAGE sql STABLE AS $$
  SELECT c.title, left(m.text, 1000) FROM text_search('messages', 'text', question, 'natural') m
  JOIN conversations c ON c.id = m.conversation_id WHERE c.id <> conversation ORDER BY m._score DESC LIMIT 5
$$;

-- The sidebar lists the conversation with the latest request first. Each question, edit and regeneration inserts an answer.
CREATE FUNCTION ai.move_conversation_up() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  UPDATE conversations SET position = NEW.position WHERE id = NEW.conversation_id AND position < NEW.position;
  RETURN NULL;
END
$$;
CREATE TRIGGER move_conversation_up AFTER INSERT ON ai.messages
FOR EACH ROW WHEN (NEW.role = 'assistant') EXECUTE FUNCTION ai.move_conversation_up();

GRANT EXECUTE ON PROCEDURE ai.attach TO user;
GRANT EXECUTE ON FUNCTION ai.best_passages TO user;
GRANT EXECUTE ON FUNCTION ai.search_conversations TO user;
