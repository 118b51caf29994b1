-- Returns the JSON form of a `Step` for each difference or loss that needs no statement and does not affect access.
, findings (object, difference, loss) AS (
  SELECT 'database', format('its time zone is %s, but a session uses UTC unless it sets a time zone', value), NULL FROM other_time_zones
UNION
  SELECT 'database', format('its collation is %s, but strings sort by their bytes', locale), NULL
  FROM pg_database d, coalesce(to_jsonb(d)->>'datlocale', to_jsonb(d)->>'daticulocale', datcollate::text) locale
  WHERE datname = current_database() AND locale !~ '^(C|POSIX)(\.|$)'
UNION
  SELECT 'database', format('its search path has the schema %I, but unqualified names refer to public', nspname), NULL
  FROM search_paths WHERE routine = 0 AND nspname = ANY($1) AND nspname <> 'public'
UNION
  -- The value can be a secret.
  SELECT 'setting ' || name, 'it is not carried over', NULL FROM settings WHERE name NOT IN ('search_path', 'timezone', 'pgrst.db_schemas')
UNION
  SELECT format('schema %I', nspname), 'users cannot use it directly; if Supabase exposes it, name it in --exposed-schemas', NULL
  FROM schemas s, app_role a WHERE has_schema_privilege(a.oid, s.oid, 'USAGE') AND nspname <> ALL($4)
UNION
  SELECT format('sequence %s', counter::regclass), 'its MINVALUE, MAXVALUE and CYCLE are ignored', NULL
  FROM columns JOIN pg_sequence ON seqrelid = counter WHERE seqcycle OR seqmin <> 1 OR seqmax < 2::numeric ^ (8 * attlen - 1) - 1
UNION
  SELECT 'view ' || name, 'it is read-only; write to its tables instead', NULL
  FROM relations WHERE relkind = 'v' AND pg_relation_is_updatable(oid, true) <> 0
UNION
  SELECT 'large objects', NULL, 'only their ids are copied; move them to a bytea column with lo_get' WHERE EXISTS (SELECT FROM pg_largeobject_metadata)
UNION
  SELECT format('trigger %I on %s', tgname, subject), NULL, 'its table belongs to Supabase; define it on a table of your own'
  FROM pg_trigger JOIN named_objects o ON o.oid = tgrelid AND NOT is_routine
  WHERE $5 AND nspname IN ('auth', 'storage') AND nspname <> ALL($1) AND subject <> 'auth.users' AND tgfoid IN (SELECT oid FROM own_routines)
UNION
  SELECT object, NULL, loss FROM (VALUES
    ('storage.objects', 'files of Supabase Storage', 'upload them to a FILE column, and write policies for its table'),
    ('cron.job', 'jobs of pg_cron', 'recreate them with CREATE SCHEDULE')
  ) services (subject, object, loss) JOIN named_objects USING (subject)
  -- Row-level security can hide the rows, but not the size.
  WHERE subject NOT IN (SELECT name FROM tables) AND pg_relation_size(oid) > 0
)
SELECT json_build_object('stage', 'types', 'object', object, 'subjects', '[]'::json, 'difference', difference, 'loss', loss)::text
FROM findings ORDER BY object, difference
