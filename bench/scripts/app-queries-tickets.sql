-- The help desk's statements for measure-app-queries.py, in the format of app-queries.sql.
-- pgbench can only generate numbers, so uuid(:name) stands for an expression that converts a number to a UUID.

-- # Rows by key
-- message by UUID
SELECT * FROM messages WHERE id = uuid(:message);
-- EXISTS on a UUID
SELECT EXISTS (SELECT 1 FROM messages WHERE id = uuid(:message));

-- # Pages and joins
-- 40 messages of a ticket
SELECT * FROM messages WHERE ticket = uuid(:ticket) ORDER BY sent_at DESC LIMIT 40;
-- 20 messages with senders
SELECT m.id, m.sent_at, m.body, c.name, c.profile ->> 'plan' AS plan FROM messages m JOIN customers c ON c.id = m.sender WHERE m.ticket = uuid(:ticket) ORDER BY m.sent_at DESC LIMIT 20;
-- page of a USER table: member
SELECT id, meta, body FROM notes WHERE folder = :folder ORDER BY written_at DESC LIMIT 20;

-- # Correlated lookups
-- tickets with last message
SELECT t.id, t.subject, (SELECT body FROM messages m WHERE m.ticket = t.id ORDER BY sent_at DESC LIMIT 1) AS last FROM tickets t WHERE t.customer = uuid(:customer) ORDER BY t.id;
-- unread messages per ticket
SELECT t.id, (SELECT count(*) FROM messages m WHERE m.ticket = t.id AND m.sent_at > t.read_at) AS unread FROM tickets t WHERE t.customer = uuid(:customer) ORDER BY t.id;

-- # Groups and filters
-- filter on a JSON field
SELECT id, meta FROM messages WHERE ticket = uuid(:ticket) AND meta ->> 'channel' = 'phone' ORDER BY sent_at;
-- JSON containment
SELECT id FROM messages WHERE ticket = uuid(:ticket) AND meta @> '{"tags": ["billing"]}' ORDER BY sent_at;
-- filter on long text
SELECT id FROM messages WHERE ticket = uuid(:ticket) AND body LIKE '%refund%' ORDER BY sent_at;
-- GROUP BY a JSON field
SELECT meta ->> 'channel' AS channel, count(*) FROM messages WHERE ticket = uuid(:ticket) GROUP BY 1 ORDER BY 1;

-- # Small writes
-- INSERT of 1 kB with a UUID: write
INSERT INTO drafts (id, ticket, meta, body) VALUES (gen_random_uuid(), uuid(:ticket), '{"channel": "email", "tags": ["billing"]}', repeat('Shall we meet at the station at half past six? ', 21));
-- UPDATE of a JSON field: write
UPDATE messages SET meta = jsonb_set(meta, '{seen}', 'true') WHERE id = uuid(:message);

-- # Support
-- message: mixed
UPDATE messages SET meta = jsonb_set(meta, '{seen}', 'true') WHERE id = uuid(:message);
-- note: mixed member
UPDATE notes SET meta = jsonb_set(meta, '{seen}', 'true') WHERE id = uuid(:note);
-- messages: warm-up
SELECT * FROM messages WHERE ticket = uuid(:ticket);
