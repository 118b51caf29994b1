-- The web app gives each message a random id, with which it recognizes a pending message that has already arrived.

ALTER TABLE chat_app.messages ADD COLUMN client_id UUID;
