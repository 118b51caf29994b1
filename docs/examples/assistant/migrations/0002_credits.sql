-- Credits. Each answer costs one, and a user starts with 100. Only a service can write entries. To sell credits, insert a
-- positive amount on behalf of the user.
CREATE USER TABLE ai.credit_entries (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  amount INT NOT NULL
) WITH (WRITE_LEVEL = 'SERVICE');

CREATE VIEW ai.balance AS SELECT 100 + coalesce(sum(amount), 0) AS credits FROM ai.credit_entries;

-- Charges for a question, and returns whether the worker should answer it. `charge_id` is the sequence number of the
-- question's insert, so a redelivered question is charged once.
CREATE FUNCTION ai.start_answer(conversation UUID, turn UUID, charge_id BIGINT) RETURNS BOOLEAN
LANGUAGE plpgsql AS $$
DECLARE
  is_paid BOOLEAN := EXISTS (SELECT 1 FROM credit_entries WHERE id = charge_id);
  can_pay BOOLEAN := is_paid OR (SELECT credits FROM balance) > 0;
BEGIN
  UPDATE turns SET status = CASE WHEN can_pay THEN 'thinking' ELSE 'unpaid' END, answer = ''
  WHERE conversation_id = conversation AND id = turn AND status IN ('waiting', 'thinking', 'failed');
  IF NOT FOUND OR NOT can_pay THEN
    RETURN false;
  END IF;
  INSERT INTO credit_entries VALUES (charge_id, -1) ON CONFLICT DO NOTHING;
  RETURN true;
END
$$;
GRANT EXECUTE ON FUNCTION ai.start_answer TO user;
