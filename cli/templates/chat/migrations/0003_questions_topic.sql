-- The topic that the assistant consumes. It covers all rooms.
CREATE TOPIC chat_app.questions RETENTION_HOURS 24;
ALTER TOPIC chat_app.questions ADD SOURCE chat_app.messages ON INSERT WHERE body LIKE '@assistant %' AND answers IS NULL;
