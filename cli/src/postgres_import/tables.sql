-- Returns each table as the JSON form of `Table`.
, policy_functions AS (
  SELECT objid AS policy, prosrc FROM pg_depend JOIN pg_proc p ON p.oid = refobjid
  WHERE classid = 'pg_policy'::regclass AND refclassid = 'pg_proc'::regclass AND NOT prosecdef
    AND pronamespace IN (SELECT oid FROM schemas)
), policies AS (
  SELECT oid, polrelid, oid IN (SELECT policy FROM policy_functions) AS calls_invoker,
    concat_ws(' ', pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid),
      (SELECT string_agg(prosrc, ' ') FROM policy_functions WHERE policy = p.oid)) AS sql
  FROM pg_policy p
), policy_reads AS (
  SELECT polrelid, t.name, calls_invoker OR sql ~* '\mnot\M(?! null)|\m(all|false)\M' AS may_negate FROM policies p, tables t
  WHERE t.oid <> polrelid AND (calls_invoker AND sql ~* '\mfrom\M' OR EXISTS (
    SELECT FROM pg_depend WHERE classid = 'pg_policy'::regclass AND objid = p.oid AND refclassid = 'pg_class'::regclass AND refobjid = t.oid))
)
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
      'generation', CASE WHEN attgenerated <> '' THEN format(' GENERATED ALWAYS AS (%s) STORED', default_sql) END,
      'transfer', CASE
        WHEN supported_type IS NULL THEN 'text'
        WHEN element = 'numeric' THEN 'decimals'
        WHEN is_array THEN 'text'
        WHEN element IN ('int2', 'int4', 'int8') THEN 'integer'
        WHEN element IN ('float4', 'float8') THEN 'float'
        WHEN element IN ('timestamp', 'timestamptz') THEN 'timestamp'
        WHEN element IN ('bool', 'bytea', 'date', 'time', 'vector') THEN element::text
        ELSE 'text' END) ORDER BY attnum), '[]')
    FROM columns WHERE attrelid = t.oid),
  'is_readable', coalesce((
    SELECT has_schema_privilege(oid, relnamespace, 'USAGE') AND has_table_privilege(oid, t.oid, 'SELECT') FROM app_role), false),
  'reads', ARRAY(SELECT DISTINCT name FROM policy_reads WHERE polrelid = t.oid),
  'negates', ARRAY(SELECT DISTINCT name FROM policy_reads WHERE polrelid = t.oid AND may_negate)
)::text
FROM tables t ORDER BY name
