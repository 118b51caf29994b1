-- Returns each table as the JSON form of `Table`.
SELECT json_build_object(
  'namespace', nspname,
  'table', relname,
  'name', name,
  'source', CASE relkind WHEN 'p' THEN name ELSE 'ONLY ' || name END,
  'key', (
    SELECT format('CONSTRAINT %I PRIMARY KEY (%s)', conname, string_agg(quote_ident(attname), ', ' ORDER BY position))
    FROM pg_constraint, unnest(conkey) WITH ORDINALITY k (number, position), pg_attribute
    WHERE conrelid = t.oid AND contype = 'p' AND attrelid = t.oid AND attnum = number GROUP BY conname),
  'columns', (
    SELECT coalesce(json_agg(json_build_object(
      'name', attname,
      'type', coalesce(supported_type, 'text'),
      'clauses', CASE
        WHEN counter IS NOT NULL AND attidentity <> '' THEN format(' GENERATED %s AS IDENTITY (SEQUENCE NAME %s START WITH %s)',
          CASE attidentity WHEN 'a' THEN 'ALWAYS' ELSE 'BY DEFAULT' END, counter::regclass, (SELECT seqstart FROM pg_sequence WHERE seqrelid = counter))
        WHEN attnotnull THEN ' NOT NULL' ELSE '' END,
      'generation', CASE WHEN attgenerated <> '' AND 'default of ' || object NOT IN (SELECT object FROM other_languages)
        THEN format(' GENERATED ALWAYS AS (%s) STORED', default_sql) END,
      'value', format(CASE
        WHEN element = 'numeric' AND NOT is_array THEN 'trim_scale(%I)'
        WHEN element = 'numeric' THEN $$regexp_replace(%I::text, '(?:(\.\d*[1-9])|\.)0*\M', '\1', 'g')$$
        WHEN element = 'bpchar' AND is_array THEN '%I::text[]'
        ELSE '%I' END, attname),
      'transfer', CASE
        WHEN supported_type IS NULL THEN 'text'
        WHEN element = 'numeric' OR element = 'time' AND is_array THEN 'decimals'
        WHEN is_array THEN 'text'
        WHEN element IN ('int2', 'int4', 'int8') THEN 'integer'
        WHEN element IN ('float4', 'float8') THEN 'float'
        WHEN element IN ('timestamp', 'timestamptz') THEN 'timestamp'
        WHEN element IN ('vector', 'halfvec') THEN 'vector'
        WHEN element IN ('bool', 'bytea', 'date', 'time') THEN element::text
        ELSE 'text' END) ORDER BY attnum), '[]')
    FROM columns WHERE attrelid = t.oid)
)::text
FROM (SELECT * FROM tables ORDER BY name) t
UNION ALL
-- The triggers on auth.users move to this table, to which an account's first sign-in adds a row. They have fired for the imported ids.
SELECT json_build_object('namespace', 'kalam_auth', 'table', 'users', 'name', 'kalam_auth.users', 'source', 'ONLY auth.users', 'key', 'PRIMARY KEY (id)',
  'columns', json_agg(json_build_object('name', attname, 'clauses', '', 'transfer', 'text', 'value', CASE attname WHEN 'id' THEN 'id' ELSE 'NULL' END,
    'type', format_type(atttypid, atttypmod)) ORDER BY attnum))::text
FROM pg_attribute WHERE attrelid IN (SELECT tgrelid FROM triggers WHERE is_sign_up) AND attnum > 0 AND NOT attisdropped HAVING count(*) > 0
