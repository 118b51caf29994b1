-- The start of both catalog queries. $1 has the schemas, $2 the excluded tables, and $3 the role of the application's users.
WITH schemas AS (
  SELECT oid, nspname FROM pg_namespace WHERE nspname = ANY($1::text[])
), app_role AS (
  SELECT oid, rolsuper OR rolbypassrls AS bypasses FROM pg_roles WHERE rolname = $3::text
), extension_members AS (
  SELECT classid, objid FROM pg_depend WHERE deptype = 'e'
), relations AS (
  SELECT c.*, nspname, format('%I.%I', nspname, relname) AS name
  FROM pg_class c JOIN schemas s ON s.oid = relnamespace
  WHERE ('pg_class'::regclass::oid, c.oid) NOT IN (TABLE extension_members) AND NOT relispartition
    AND nspname || '.' || relname <> ALL($2::text[])
), tables AS (
  SELECT * FROM relations WHERE relkind IN ('r', 'p')
), base_columns AS (
  SELECT a.*, r.name AS table_name, format('column %s.%I', r.name, attname) AS object, t.typtype = 'd' AS has_domain,
    information_schema._pg_truetypid(a, t) AS base, information_schema._pg_truetypmod(a, t) AS modifier,
    pg_get_expr(adbin, adrelid) AS default_sql,
    EXISTS (SELECT FROM pg_depend JOIN pg_proc p ON p.oid = refobjid WHERE classid = 'pg_attrdef'::regclass AND objid = pg_attrdef.oid
      AND refclassid = 'pg_proc'::regclass AND pronamespace IN (SELECT oid FROM schemas)) AS calls_routine,
    -- A sequence becomes the column's counter if the column owns it and it counts up by one.
    (SELECT seqrelid FROM pg_sequence JOIN pg_depend ON classid = 'pg_class'::regclass AND objid = seqrelid
     WHERE refobjid = attrelid AND refobjsubid = attnum AND seqincrement = 1 AND seqmin > 0 AND attnotnull
       AND atttypid IN (20, 21, 23)
       AND (attidentity <> '' OR pg_get_expr(adbin, adrelid) = format('nextval(%L::regclass)', seqrelid::regclass))
     LIMIT 1) AS counter
  FROM tables r JOIN pg_attribute a ON attrelid = r.oid AND attnum > 0 AND NOT attisdropped
  JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
), columns AS (
  SELECT c.*, e.typname AS element, b.oid <> e.oid AS is_array,
    CASE
      WHEN e.typtype = 'e' AND e.typnamespace IN (SELECT oid FROM schemas) THEN format_type(base, modifier)
      WHEN b.typname = 'tsvector' OR b.typname = 'citext' AND NOT EXISTS (
        SELECT FROM pg_constraint WHERE conrelid = attrelid AND attnum = ANY(conkey) AND contype IN ('p', 'f')
          OR confrelid = attrelid AND attnum = ANY(confkey)) THEN b.typname::text
      WHEN b.typname = 'vector' THEN 'vector' || CASE WHEN modifier > 0 THEN format('(%s)', modifier) ELSE '' END
      WHEN e.typnamespace = 'pg_catalog'::regnamespace AND e.typname IN (
        'bool', 'int2', 'int4', 'int8', 'float4', 'float8', 'numeric', 'text', 'varchar', 'bpchar', 'uuid', 'json', 'jsonb',
        'bytea', 'date', 'time', 'timestamp', 'timestamptz') THEN format_type(base, modifier)
    END AS supported_type
  FROM base_columns c JOIN pg_type b ON b.oid = base JOIN pg_type e ON e.oid = CASE WHEN b.typcategory = 'A' THEN b.typelem ELSE b.oid END
)
