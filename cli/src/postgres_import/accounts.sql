-- Returns the statement that creates each of Supabase's users, and whether it keeps the password. The columns of auth.users differ
-- between versions, so they are read from JSON.
SELECT concat(
    format('CREATE USER IF NOT EXISTS %L WITH ', id),
    CASE WHEN has_password THEN 'PASSWORD HASH ' || quote_literal(hash) ELSE 'INTERNAL' END,
    ' EMAIL ' || quote_literal(nullif(email, '')) || CASE WHEN is_active AND is_verified THEN ' VERIFIED' ELSE '' END),
  id::text, has_password
FROM auth.users u, LATERAL (SELECT to_jsonb(u) AS j) fields, LATERAL (
  SELECT j->>'encrypted_password' AS hash, j->>'email_confirmed_at' IS NOT NULL AS is_verified,
    j->>'deleted_at' IS NULL AND coalesce((j->>'banned_until')::timestamptz < now(), true) AS is_active
) account, LATERAL (
  SELECT coalesce(is_active AND (is_verified OR j->>'phone_confirmed_at' IS NOT NULL) AND hash ~ '^\$2[abxy]\$', false) AS has_password
) sign_in
