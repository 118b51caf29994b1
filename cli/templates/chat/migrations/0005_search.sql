-- Full-text search. Policies apply to it, so users find only the messages that they may read.

CREATE INDEX message_words ON chat_app.messages USING fulltext (body) WITH (LANGUAGE = 'english');
