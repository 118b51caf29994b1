CREATE NAMESPACE editor;

-- Deleting an account deletes its documents, with everything that references them.
CREATE SHARED TABLE editor.documents (id TEXT PRIMARY KEY, title TEXT NOT NULL, owner TEXT NOT NULL)
  WITH (ACCESS_LEVEL='PRIVATE', OWNER_COLUMN='owner', ON_PURGE='DELETE');
CREATE SHARED TABLE editor.members (
  user_id TEXT, doc TEXT REFERENCES editor.documents ON DELETE CASCADE, PRIMARY KEY (user_id, doc)
) WITH (ACCESS_LEVEL='PRIVATE', OWNER_COLUMN='user_id', ON_PURGE='DELETE');
CREATE SHARED TABLE editor.invitations (
  code UUID PRIMARY KEY DEFAULT gen_random_uuid(), doc TEXT NOT NULL REFERENCES editor.documents ON DELETE CASCADE, host TEXT
) WITH (ACCESS_LEVEL='PRIVATE', OWNER_COLUMN='host', ON_PURGE='DELETE');

-- An update outlives its author's account, because later updates depend on it.
CREATE SHARED TABLE editor.updates (
  doc TEXT REFERENCES editor.documents ON DELETE CASCADE, id UUID, data BYTES, author TEXT, PRIMARY KEY (doc, id)
) WITH (ACCESS_LEVEL='PRIVATE', OWNER_COLUMN='author', ON_PURGE='SET NULL');
CREATE POLICY members_edit ON editor.updates FOR ALL
  USING (doc IN (SELECT doc FROM editor.members WHERE user_id = CURRENT_USER())) WITH (security_invoker = false);
REVOKE UPDATE ON editor.updates FROM user;

-- Each tab is a `client` with its own cursor.
CREATE STREAM TABLE editor.cursors (doc TEXT, user_id TEXT, client BIGINT, state BYTES, PRIMARY KEY (doc, user_id, client))
  WITH (TTL_SECONDS=600, ACCESS_LEVEL='PUBLIC', WRITE_LEVEL='SERVICE', ON_DISCONNECT='DELETE', OWNER_COLUMN='user_id');
CREATE POLICY members_share ON editor.cursors FOR ALL
  USING (doc IN (SELECT doc FROM editor.members WHERE user_id = CURRENT_USER())) WITH (security_invoker = false);
CREATE POLICY own_delete ON editor.cursors AS RESTRICTIVE FOR DELETE USING (user_id = CURRENT_USER());

CREATE POLICY members_read ON editor.documents FOR SELECT
  USING (id IN (SELECT doc FROM editor.members WHERE user_id = CURRENT_USER())) WITH (security_invoker = false);
CREATE POLICY owner_invites ON editor.invitations FOR ALL
  USING (doc IN (SELECT id FROM editor.documents WHERE owner = CURRENT_USER())) WITH (security_invoker = false);
CREATE POLICY owner_removes ON editor.members FOR ALL
  USING (doc IN (SELECT id FROM editor.documents WHERE owner = CURRENT_USER())) WITH CHECK (false)
  WITH (security_invoker = false);

-- Users become members only through these functions. Both return the document's id.
CREATE FUNCTION editor.create_document(name TEXT) RETURNS TEXT LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
  created TEXT := gen_random_uuid()::TEXT;
BEGIN
  INSERT INTO documents (id, title) VALUES (created, name);
  INSERT INTO members (doc) VALUES (created);
  RETURN created;
END
$$;
GRANT EXECUTE ON FUNCTION editor.create_document TO user;

CREATE FUNCTION editor.accept_invitation(secret UUID) RETURNS TEXT LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
  joined TEXT;
BEGIN
  DELETE FROM invitations WHERE code = secret RETURNING doc INTO joined;
  IF NOT FOUND THEN
    RAISE EXCEPTION 'this invitation does not exist, or was already used';
  END IF;
  INSERT INTO members (doc) VALUES (joined) ON CONFLICT DO NOTHING;
  RETURN joined;
END
$$;
GRANT EXECUTE ON FUNCTION editor.accept_invitation TO user;
