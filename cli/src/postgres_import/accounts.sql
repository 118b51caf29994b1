-- Returns the JSON form of an `Account` for each of Supabase's users. $1 is the role of the application's users, and $2 has the ids of
-- those with a second factor. The columns of auth.users differ between versions, so they are read from JSON.
WITH users AS (
  SELECT id::text, j->>'encrypted_password' AS hash, j->>'email_confirmed_at' IS NOT NULL AS is_verified,
    -- Supabase replaces the address of a deleted user with a hash.
    CASE WHEN j->>'deleted_at' IS NULL THEN nullif(j->>'email', '') END AS email,
    coalesce((j->>'banned_until')::timestamptz > now(), false) AS is_banned,
    j->>'deleted_at' IS NULL AND coalesce(j->>'email_confirmed_at', j->>'phone_confirmed_at') IS NOT NULL AS is_confirmed,
    coalesce(j->>'is_sso_user' = 'true', false) AS is_sso,
    CASE
      WHEN id::text IN (SELECT unnest($2::text[])) THEN 'a second factor'
      WHEN j->>'role' NOT IN ('', $1::text) THEN format('the role %s', j->>'role')
      WHEN j->>'is_sso_user' = 'true' THEN 'single sign-on'
    END AS restriction
  FROM auth.users u, to_jsonb(u) j
), accounts AS (
  SELECT *, CASE
      WHEN is_banned OR NOT is_confirmed OR restriction IS NOT NULL THEN 'locked'
      WHEN hash ~ '^\$2[abxy]\$(0[4-9]|1[0-4])\$' THEN 'password'
      WHEN is_verified THEN 'reset'
      ELSE 'locked'
    END AS sign_in,
    -- Only one account can have a verified address, which then cannot sign up again.
    (is_verified OR is_banned) AND row_number() OVER (PARTITION BY lower(email) ORDER BY is_verified OR is_banned DESC, is_sso, id) = 1 AS owns_address
  FROM users
)
SELECT json_build_object('id', id, 'sign_in', sign_in, 'restriction', CASE WHEN is_confirmed AND NOT is_banned THEN restriction END, 'sql', concat(
  format('CREATE USER IF NOT EXISTS %L WITH ', id),
  -- Only an account with a password gets a reset mail, so `reset` has a hash of zeros, which no password matches.
  coalesce('PASSWORD HASH ' || quote_literal(CASE sign_in WHEN 'password' THEN hash WHEN 'reset' THEN '$2b$10$' || repeat('.', 53) END), 'INTERNAL'),
  ' EMAIL ' || quote_literal(email) || CASE WHEN owns_address THEN ' VERIFIED' ELSE '' END))::text AS account
FROM accounts
