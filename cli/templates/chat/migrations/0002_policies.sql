-- Row-level security. Users can do only what these policies allow.
-- The policy of `members` reads its own table, so the subqueries see all rows, with `security_invoker = false`.

CREATE POLICY members_read ON chat_app.rooms FOR SELECT
  USING (id IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()))
  WITH (security_invoker = false);
CREATE POLICY anybody_creates ON chat_app.rooms FOR INSERT
  WITH CHECK (owner = CURRENT_USER());
CREATE POLICY owner_resigns ON chat_app.rooms FOR UPDATE
  USING (owner = CURRENT_USER()) WITH CHECK (owner IS NULL);

CREATE POLICY members_read ON chat_app.members FOR SELECT
  USING (room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()))
  WITH (security_invoker = false);
CREATE POLICY owner_joins ON chat_app.members FOR INSERT
  WITH CHECK (name = CURRENT_USER() AND room IN (SELECT id FROM chat_app.rooms WHERE owner = CURRENT_USER()))
  WITH (security_invoker = false);
CREATE POLICY guest_joins ON chat_app.members FOR INSERT
  WITH CHECK (name = CURRENT_USER() AND room IN (SELECT room FROM chat_app.invitations WHERE guest = CURRENT_USER()))
  WITH (security_invoker = false);
CREATE POLICY member_leaves ON chat_app.members FOR DELETE
  USING (name = CURRENT_USER());

CREATE POLICY guest_reads ON chat_app.invitations FOR SELECT
  USING (guest = CURRENT_USER());
CREATE POLICY members_read ON chat_app.invitations FOR SELECT
  USING (room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()))
  WITH (security_invoker = false);
CREATE POLICY members_invite ON chat_app.invitations FOR INSERT
  WITH CHECK (host = CURRENT_USER() AND guest <> CURRENT_USER()
    AND room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()))
  WITH (security_invoker = false);
CREATE POLICY guest_answers ON chat_app.invitations FOR DELETE
  USING (guest = CURRENT_USER());

CREATE POLICY members_read ON chat_app.messages FOR SELECT
  USING (room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()))
  WITH (security_invoker = false);
CREATE POLICY members_write ON chat_app.messages FOR INSERT
  WITH CHECK (author = CURRENT_USER() AND answers IS NULL
    AND room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()))
  WITH (security_invoker = false);
CREATE POLICY author_edits ON chat_app.messages FOR UPDATE
  USING (author = CURRENT_USER() AND answers IS NULL);

CREATE POLICY members_read ON chat_app.online FOR SELECT
  USING (room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()))
  WITH (security_invoker = false);
CREATE POLICY members_write ON chat_app.online FOR INSERT
  WITH CHECK (name = CURRENT_USER() AND room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()))
  WITH (security_invoker = false);
-- Users can delete only rows that they can read, and a user who has left a room must still delete their own row.
CREATE POLICY own_read ON chat_app.online FOR SELECT
  USING (name = CURRENT_USER());
CREATE POLICY own_delete ON chat_app.online FOR DELETE
  USING (name = CURRENT_USER());

CREATE POLICY members_read ON chat_app.typing FOR SELECT
  USING (room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()))
  WITH (security_invoker = false);
CREATE POLICY members_write ON chat_app.typing FOR INSERT
  WITH CHECK (author = CURRENT_USER() AND room IN (SELECT room FROM chat_app.members WHERE name = CURRENT_USER()))
  WITH (security_invoker = false);
CREATE POLICY own_delete ON chat_app.typing FOR DELETE
  USING (author = CURRENT_USER());
