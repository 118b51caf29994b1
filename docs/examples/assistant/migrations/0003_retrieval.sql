-- Retrieval. Attachments are split into passages, and the prompt has those that match the question best.
CREATE USER TABLE ai.passages (
  conversation_id UUID,
  turn_id UUID,
  number INT,
  body TEXT NOT NULL CHECK (length(body) <= 1000),
  PRIMARY KEY (conversation_id, turn_id, number),
  FOREIGN KEY (conversation_id, turn_id) REFERENCES ai.turns ON DELETE CASCADE
);
CREATE INDEX passages_by_word ON ai.passages USING fulltext (body) WITH (LANGUAGE = 'english');

-- Passages overlap, so that a sentence at a boundary is complete in one of them.
CREATE PROCEDURE ai.index_attachment(conversation UUID, turn UUID, content TEXT) LANGUAGE sql AS $$
  INSERT INTO passages
  SELECT conversation, turn, n, substr(content, n * 800 + 1, 1000) FROM generate_series(0, length(content) / 800) AS numbers (n)
  ON CONFLICT DO NOTHING
$$;

-- Returns the messages for the model: the instructions with the passages, and the last ten turns.
CREATE FUNCTION ai.prompt(conversation UUID, turn UUID) RETURNS TABLE (role TEXT, content TEXT)
LANGUAGE plpgsql STABLE AS $$
DECLARE
  asked RECORD;
  earlier RECORD;
  words TEXT;
BEGIN
  SELECT position, question INTO asked FROM turns WHERE conversation_id = conversation AND id = turn;
  -- A search accepts 32 words.
  words := regexp_replace(lower(left(asked.question, 120)), '[\W_]+', ' ', 'g');
  words := array_to_string((string_to_array(trim(words), ' '))[1:24], ' OR ');
  SELECT string_agg(body, E'\n\n') INTO content FROM (
    SELECT body FROM text_search('passages', 'body', words) WHERE conversation_id = conversation ORDER BY _score DESC LIMIT 4
  ) best;
  -- A question such as "Summarise this" matches nothing, so the model gets the start of the attachments.
  IF content IS NULL THEN
    SELECT string_agg(body, E'\n\n') INTO content FROM (
      SELECT body FROM passages WHERE conversation_id = conversation ORDER BY number LIMIT 4
    ) leading_passages;
  END IF;
  role := 'system';
  content := 'You are a helpful assistant.' || coalesce(E'\n\nExcerpts from the attachments:\n\n' || content, '');
  RETURN NEXT;
  FOR earlier IN SELECT * FROM (
    SELECT position, question, left(answer, 8000) AS answer FROM turns
    WHERE conversation_id = conversation AND position < asked.position AND answer <> '' ORDER BY position DESC LIMIT 10
  ) recent ORDER BY position LOOP
    RETURN QUERY VALUES ('user', earlier.question), ('assistant', earlier.answer);
  END LOOP;
  RETURN QUERY VALUES ('user', asked.question);
END
$$;

GRANT EXECUTE ON PROCEDURE ai.index_attachment TO user;
GRANT EXECUTE ON FUNCTION ai.prompt TO user;
