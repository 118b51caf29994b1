-- An invitation works once, and a removed member cannot rejoin.

-- A policy cannot force a guest to delete the invitation, so guests join only through this function.
CREATE FUNCTION chat_app.accept_invitation(room_id TEXT) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  DELETE FROM invitations WHERE room = room_id AND guest = CURRENT_USER();
  IF NOT FOUND THEN
    RAISE EXCEPTION 'you have no invitation to this room';
  END IF;
  INSERT INTO members (room) VALUES (room_id) ON CONFLICT DO NOTHING;
END
$$;
GRANT EXECUTE ON FUNCTION chat_app.accept_invitation TO user;
DROP POLICY guest_joins ON chat_app.members;

-- A former member could return as the owner, with a spare invitation, or through an invitation to a second account.
CREATE FUNCTION chat_app.revoke_access() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  UPDATE rooms SET owner = NULL WHERE id = OLD.room AND owner = OLD.name;
  DELETE FROM invitations WHERE room = OLD.room AND (guest = OLD.name OR host = OLD.name);
  RETURN NULL;
END
$$;
CREATE TRIGGER revoke_access AFTER DELETE ON chat_app.members
  FOR EACH ROW EXECUTE FUNCTION chat_app.revoke_access();

CREATE POLICY owner_removes ON chat_app.members FOR DELETE
  USING (room IN (SELECT id FROM chat_app.rooms WHERE owner = CURRENT_USER()))
  WITH (security_invoker = false);
