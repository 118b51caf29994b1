-- Sign-up, invitations by email address, and the deletion of accounts.

-- Only `sign_in` writes this table, so every address in it is verified.
CREATE SHARED TABLE chat_app.addresses (email TEXT PRIMARY KEY, name TEXT NOT NULL)
  WITH (ACCESS_LEVEL='PRIVATE', OWNER_COLUMN='name', ON_PURGE='DELETE');

-- server.toml runs this at every sign-in. A new account's name is a UUID, so it gets a display name.
CREATE PROCEDURE chat_app.sign_in() LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
  address TEXT := lower(auth.email());
BEGIN
  DELETE FROM addresses WHERE name = CURRENT_USER() AND email IS DISTINCT FROM address;
  IF address IS NOT NULL THEN
    INSERT INTO addresses (email) VALUES (address)
      ON CONFLICT (email) DO UPDATE SET name = EXCLUDED.name WHERE addresses.name <> EXCLUDED.name;
    INSERT INTO profiles (display_name) VALUES (split_part(address, '@', 1)) ON CONFLICT DO NOTHING;
  END IF;
END
$$;

-- `guest` can be an address. The guest may sign up later, and the host does not learn who has an account.
CREATE POLICY addressee_reads ON chat_app.invitations FOR SELECT
  USING (guest IN (SELECT email FROM chat_app.addresses WHERE name = CURRENT_USER()));
CREATE POLICY addressee_answers ON chat_app.invitations FOR DELETE
  USING (guest IN (SELECT email FROM chat_app.addresses WHERE name = CURRENT_USER()));

-- The guest sees the host's verified address, because anyone can choose any display name.
ALTER TABLE chat_app.invitations ADD COLUMN host_email TEXT;
CREATE FUNCTION chat_app.set_host_email() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  NEW.host_email := auth.email();
  RETURN NEW;
END
$$;
CREATE TRIGGER set_host_email BEFORE INSERT ON chat_app.invitations
  FOR EACH ROW EXECUTE FUNCTION chat_app.set_host_email();

CREATE OR REPLACE FUNCTION chat_app.accept_invitation(room_id TEXT) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  DELETE FROM invitations WHERE room = room_id AND guest IN (CURRENT_USER(), lower(auth.email()));
  IF NOT FOUND THEN
    RAISE EXCEPTION 'you have no invitation to this room';
  END IF;
  INSERT INTO members (room) VALUES (room_id) ON CONFLICT DO NOTHING;
END
$$;

-- A room is deleted when its last member leaves.
CREATE OR REPLACE FUNCTION chat_app.revoke_access() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
  address TEXT;
BEGIN
  SELECT email INTO address FROM addresses WHERE name = OLD.name;
  UPDATE rooms SET owner = NULL WHERE id = OLD.room AND owner = OLD.name;
  DELETE FROM invitations WHERE room = OLD.room AND (guest IN (OLD.name, address) OR host = OLD.name);
  IF NOT EXISTS (SELECT 1 FROM members WHERE room = OLD.room) THEN
    DELETE FROM rooms WHERE id = OLD.room;
  END IF;
  RETURN NULL;
END
$$;

-- These rows count towards their owner's quota, are part of their export, and are deleted with their account.
ALTER TABLE chat_app.messages SET TBLPROPERTIES (OWNER_COLUMN='author', ON_PURGE='DELETE');
ALTER TABLE chat_app.invitations SET TBLPROPERTIES (OWNER_COLUMN='host', ON_PURGE='DELETE');
ALTER TABLE chat_app.members SET TBLPROPERTIES (OWNER_COLUMN='name', ON_PURGE='DELETE');
ALTER TABLE chat_app.profiles SET TBLPROPERTIES (OWNER_COLUMN='name', ON_PURGE='DELETE');
ALTER TABLE chat_app.rooms SET TBLPROPERTIES (OWNER_COLUMN='owner', ON_PURGE='SET NULL');
-- A room without an owner counts towards no quota.
ALTER TABLE chat_app.rooms ADD CONSTRAINT short_name CHECK (length(id) <= 36 AND length(name) <= 100);
-- A user cannot change an owner column. An owner resigns by leaving the room.
DROP POLICY owner_resigns ON chat_app.rooms;
