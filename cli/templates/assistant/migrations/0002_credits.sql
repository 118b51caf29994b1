-- Credits. Each answer costs one, and a user starts with 100. Only a service can write entries. To sell credits, insert a
-- positive amount on behalf of the user.
CREATE USER TABLE ai.credit_entries (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  amount INT NOT NULL
) WITH (WRITE_LEVEL = 'SERVICE');

CREATE VIEW ai.balance AS SELECT 100 + coalesce(sum(amount), 0) AS credits FROM ai.credit_entries;

-- Charges for an answer, and returns whether it is paid. `charge_id` is the sequence number of the request, so a
-- redelivered request is charged once. A refund deletes the entry, which also works with a full quota.
CREATE FUNCTION ai.charge(charge_id BIGINT) RETURNS BOOLEAN LANGUAGE plpgsql AS $$
BEGIN
  IF (SELECT credits FROM balance) > 0 THEN
    INSERT INTO credit_entries VALUES (charge_id, -1) ON CONFLICT DO NOTHING;
  END IF;
  RETURN EXISTS (SELECT 1 FROM credit_entries WHERE id = charge_id);
END
$$;
GRANT EXECUTE ON FUNCTION ai.charge TO user;

-- Limits what one credit can buy.
ALTER TABLE ai.messages ADD CONSTRAINT question_length CHECK (role <> 'user' OR length(text) <= 50000);
ALTER TABLE ai.conversations ADD CONSTRAINT title_length CHECK (length(title) <= 100);
