-- The start of every catalog query. $1 has the schemas, $2 the excluded tables, $3 the role of the application's users, and $4 the
-- schemas that they can address. $5 says whether the source is Supabase.
WITH schemas AS (
  SELECT oid, nspname FROM pg_namespace WHERE nspname = ANY($1::text[])
), app_role AS (
  SELECT oid, rolsuper OR rolbypassrls AS bypasses FROM pg_roles WHERE rolname = $3::text
), members AS (
  SELECT r.oid FROM pg_roles r, app_role a WHERE r.oid <> a.oid AND NOT (rolsuper OR rolbypassrls) AND pg_has_role(r.oid, a.oid, 'USAGE')
), reachable_schemas AS (
  SELECT s.oid FROM schemas s, app_role a WHERE nspname = ANY($4::text[]) AND has_schema_privilege(a.oid, s.oid, 'USAGE')
), settings AS (
  -- PostgREST connects as `authenticator`.
  SELECT lower(split_part(setting, '=', 1)) AS name, substring(setting FROM '=(.*)') AS value, setrole,
    CASE WHEN setrole = 0 THEN 1 WHEN setrole IN (TABLE members) THEN -2 ELSE 3 END + (setdatabase <> 0)::int AS precedence
  FROM pg_db_role_setting, unnest(setconfig) setting
  WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
    AND (setrole = 0 OR setrole IN (TABLE members UNION SELECT oid FROM pg_roles WHERE rolname IN ($3, 'authenticator')))
UNION ALL
  SELECT lower(name), reset_val, 0, 0 FROM pg_settings WHERE name IN ('search_path', 'TimeZone')
), other_time_zones AS (
  SELECT value FROM settings WHERE name = 'timezone' AND value !~* '^(Etc/)?(UTC|GMT)$'
), built_in_extensions AS (
  SELECT oid FROM pg_extension WHERE extname IN ('vector', 'citext', 'unaccent', 'pgcrypto', 'uuid-ossp')
), extension_members AS (
  SELECT classid, objid FROM pg_depend WHERE deptype = 'e'
), relations AS (
  SELECT c.*, nspname, format('%I.%I', nspname, relname) AS name
  FROM pg_class c JOIN schemas s ON s.oid = relnamespace
  WHERE ('pg_class'::regclass::oid, c.oid) NOT IN (TABLE extension_members) AND NOT relispartition
    AND nspname || '.' || relname <> ALL($2::text[])
), tables AS (
  -- `writes` names the subjects of the commands that store values, and `removals` those of the commands that remove values.
  SELECT *, ARRAY['INSERT on ' || name, 'UPDATE on ' || name] AS writes, ARRAY['UPDATE on ' || name, 'DELETE on ' || name] AS removals
  FROM relations WHERE relkind IN ('r', 'p')
), write_commands (command, policy_code, rule_code, trigger_bits) AS (
  -- The codes of `polcmd` and `ev_type`, and the bits of `tgtype`. TRUNCATE, which is bit 32, is a DELETE in KalamDB.
  VALUES ('INSERT', 'a', '3', 4), ('UPDATE', 'w', '2', 16), ('DELETE', 'd', '4', 8 | 32)
), access AS (
  SELECT t.*, a.oid AS role, relnamespace IN (TABLE reachable_schemas) AS has_schema,
    relrowsecurity AND NOT bypasses AND (relforcerowsecurity OR NOT pg_has_role(a.oid, relowner, 'USAGE')) AS has_policies
  FROM tables t, app_role a
), policies AS (
  SELECT p.*, t.name AS table_name, format('policy %I on %s', polname, t.name) AS object, has_policies,
    concat((SELECT command || ' on ' FROM write_commands WHERE policy_code = polcmd::text), t.name) AS subject,
    has_policies AND EXISTS (SELECT FROM unnest(polroles) r WHERE CASE r WHEN 0 THEN true ELSE pg_has_role(role, r, 'USAGE') END) AS applies
  FROM pg_policy p JOIN tables t ON t.oid = polrelid LEFT JOIN access a ON a.oid = polrelid
), triggers AS (
  -- The bits 1 and 4 of `tgtype` are FOR EACH ROW and INSERT.
  SELECT g.*, format('trigger %I on %s', tgname, tgrelid::regclass) AS object, t.name AS table_name, is_sign_up,
    CASE WHEN is_sign_up THEN '{kalam_auth.on_sign_in()}' ELSE ARRAY(
      -- An UPDATE that moves a row to another partition also fires the triggers of INSERT and DELETE.
      SELECT command || ' on ' || t.name FROM write_commands
      WHERE t.name IS NOT NULL AND (tgtype & trigger_bits <> 0 OR command = 'UPDATE' AND relkind = 'p' AND tgtype & 1 = 1)) END AS subjects
  FROM pg_trigger g LEFT JOIN tables t ON t.oid = tgrelid, LATERAL (SELECT $5::bool AND t.oid IS NULL AND tgtype & 5 = 5 AS is_sign_up) kind
  WHERE NOT tgisinternal AND tgenabled IN ('O', 'A') AND (t.name IS NOT NULL OR tgrelid = to_regclass('auth.users'))
), own_routines AS (
  SELECT p.*, nspname::text, format('%I.%I', nspname, proname) AS name, CASE prokind WHEN 'p' THEN 'PROCEDURE' ELSE 'FUNCTION' END AS kind,
    EXISTS (SELECT FROM unnest(proconfig) setting WHERE setting ^@ 'search_path=') AS has_path
  FROM pg_proc p JOIN schemas s ON s.oid = pronamespace WHERE ('pg_proc'::regclass::oid, p.oid) NOT IN (TABLE extension_members)
), base_columns AS (
  SELECT a.*, r.name AS table_name, writes, format('column %s.%I', r.name, attname) AS object, t.typtype = 'd' AS has_domain,
    information_schema._pg_truetypid(a, t) AS base, information_schema._pg_truetypmod(a, t) AS modifier,
    pg_get_expr(adbin, adrelid) AS default_sql,
    EXISTS (SELECT FROM pg_depend JOIN pg_proc p ON p.oid = refobjid WHERE classid = 'pg_attrdef'::regclass AND objid = pg_attrdef.oid
      AND refclassid = 'pg_proc'::regclass AND pronamespace IN (SELECT oid FROM schemas)) AS calls_routine,
    -- A sequence becomes the column's counter if the column owns it and it counts up by one.
    (SELECT seqrelid FROM pg_sequence JOIN pg_depend ON classid = 'pg_class'::regclass AND objid = seqrelid
     WHERE refobjid = attrelid AND refobjsubid = attnum AND seqincrement = 1 AND seqmin > 0
       AND atttypid IN (20, 21, 23)
       AND (attidentity <> '' OR pg_get_expr(adbin, adrelid) = format('nextval(%L::regclass)', seqrelid::regclass))
     LIMIT 1) AS counter
  FROM tables r JOIN pg_attribute a ON attrelid = r.oid AND attnum > 0 AND NOT attisdropped
  JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
), columns AS (
  SELECT c.*, e.typname AS element, b.oid <> e.oid AS is_array,
    attgenerated <> '' AS is_read_only,
    CASE
      WHEN e.typtype = 'e' AND e.typnamespace IN (SELECT oid FROM schemas) THEN format_type(base, modifier)
      WHEN b.typname = 'tsvector' OR b.typname = 'citext' AND NOT EXISTS (
        SELECT FROM pg_constraint WHERE conrelid = attrelid AND attnum = ANY(conkey) AND contype IN ('p', 'f')
          OR confrelid = attrelid AND attnum = ANY(confkey)) THEN b.typname::text
      WHEN b.typname IN ('vector', 'halfvec') THEN 'vector' || CASE WHEN modifier > 0 THEN format('(%s)', modifier) ELSE '' END
      WHEN e.oid = 'time'::regtype THEN format_type(base, NULL)
      WHEN e.oid = 'bpchar'::regtype AND modifier < 0 THEN NULL
      WHEN e.typnamespace = 'pg_catalog'::regnamespace AND e.typname IN (
        'bool', 'int2', 'int4', 'int8', 'float4', 'float8', 'numeric', 'text', 'varchar', 'bpchar', 'uuid', 'json', 'jsonb',
        'bytea', 'date', 'timestamp', 'timestamptz') THEN format_type(base, modifier)
    END AS supported_type
  FROM base_columns c JOIN pg_type b ON b.oid = base JOIN pg_type e ON e.oid = CASE WHEN b.typinput = 'array_in'::regproc THEN b.typelem ELSE b.oid END
)
