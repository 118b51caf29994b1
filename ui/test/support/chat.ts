/** The schema and sample data of a small chat application. */
export const CHAT = `
CREATE NAMESPACE chat;
CREATE SHARED TABLE chat.rooms (id INT PRIMARY KEY, name TEXT NOT NULL) WITH (ACCESS_LEVEL = 'PUBLIC');
CREATE USER TABLE chat.messages (id BIGINT PRIMARY KEY, room_id INT, author TEXT, body TEXT, sent_at TIMESTAMP DEFAULT NOW());
CREATE STREAM TABLE chat.typing (room_id INT, author TEXT) WITH (TTL_SECONDS = 3600);
CREATE SHARED TABLE chat.invoices (id INT PRIMARY KEY);
CREATE VIEW chat.authors AS SELECT DISTINCT author FROM chat.messages;
INSERT INTO chat.rooms VALUES (1, 'general'), (2, 'design'), (3, 'releases');
INSERT INTO chat.messages SELECT n, n % 3 + 1, (ARRAY['amira', 'jonas', 'mei', 'tomas', 'priya'])[n % 5 + 1],
  (ARRAY['The new build is up', 'Could you look at the draft?', 'Lunch at noon?', 'Merged, thank you', 'That works on my phone too', 'Notes are in the folder', 'Shipping it today'])[n % 7 + 1],
  to_timestamp(1790000000 + n * 437) FROM generate_series(1, 250) AS numbers(n)`;
