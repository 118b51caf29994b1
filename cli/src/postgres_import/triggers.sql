-- Returns the JSON form of a `Trigger` for each trigger that the import creates.
, calls AS (
  WITH RECURSIVE reached (trigger_id, subject) AS (
    SELECT g.oid, name || '()' FROM triggers g JOIN own_routines r ON r.oid = tgfoid
    -- The policies and triggers of a table do not belong to the code that uses the table.
    UNION SELECT trigger_id, used FROM reached JOIN mentions USING (subject) WHERE kind IN ('routine', 'trigger function', 'view')
  ) TABLE reached
)
SELECT json_build_object('object', object, 'name', quote_ident(tgname), 'table', coalesce(table_name, 'kalam_auth.users'), 'routines', ARRAY(
  SELECT lower(kind) || ' ' || name FROM calls JOIN own_routines r ON name || '()' = calls.subject
  WHERE trigger_id = g.oid ORDER BY r.oid <> tgfoid, name))::text
FROM triggers g WHERE table_name IS NOT NULL OR is_sign_up ORDER BY object
