-- An imitation of Supabase's roles and schemas. Each user is a role here, so that SET ROLE stands for a sign-in.
CREATE ROLE anon;
CREATE ROLE authenticated;
CREATE ROLE service_role BYPASSRLS;
CREATE SCHEMA auth;
CREATE SCHEMA extensions;
CREATE SCHEMA private;
CREATE EXTENSION pgcrypto SCHEMA extensions;
CREATE EXTENSION citext SCHEMA extensions;
CREATE TABLE auth.users (id uuid PRIMARY KEY, email text, encrypted_password text, email_confirmed_at timestamptz, banned_until timestamptz);
CREATE FUNCTION auth.uid() RETURNS uuid LANGUAGE sql AS $$ SELECT nullif(current_setting('role'), 'none')::uuid $$;
CREATE FUNCTION auth.role() RETURNS text LANGUAGE sql AS $$ SELECT 'authenticated' $$;
CREATE FUNCTION auth.email() RETURNS text LANGUAGE sql SECURITY DEFINER AS $$ SELECT email FROM auth.users WHERE id = auth.uid() $$;
CREATE FUNCTION auth.jwt() RETURNS jsonb LANGUAGE sql AS $$ SELECT jsonb_build_object('sub', auth.uid(), 'email', auth.email()) $$;
GRANT USAGE ON SCHEMA auth, private TO authenticated;

-- The sixth user is banned.
INSERT INTO auth.users
SELECT ('aaaaaaaa-0000-4000-8000-00000000000' || n)::uuid, 'user' || n || '@example.com',
  extensions.crypt('old' || n, extensions.gen_salt('bf', 4)), now(), CASE n WHEN 6 THEN timestamptz '2999-01-01' END
FROM generate_series(1, 6) n;
DO $$ DECLARE name uuid; BEGIN
  FOR name IN SELECT id FROM auth.users LOOP EXECUTE format('CREATE ROLE %I IN ROLE authenticated', name); END LOOP;
END $$;
