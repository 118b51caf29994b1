-- Attachments. A file is readable by the users who can read its row, so the policies of messages also protect it.

ALTER TABLE chat_app.messages ADD COLUMN attachment FILE;
