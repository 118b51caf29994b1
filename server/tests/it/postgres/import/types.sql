-- Creates a table for each type, and for its array, with edge values. `cases.tables` lists them.
CREATE EXTENSION citext;
CREATE TYPE mood AS ENUM ('sad', 'it''s "fine"');
CREATE TYPE pair AS (a int, b text);
-- Without pgvector, types with the same names, modifiers and text forms stand for its types.
DO $$ DECLARE type text; BEGIN
  CREATE EXTENSION vector;
EXCEPTION WHEN feature_not_supported OR undefined_file THEN
  FOREACH type IN ARRAY ARRAY['vector', 'halfvec', 'sparsevec'] LOOP
    EXECUTE format('CREATE TYPE %1$s;
      CREATE FUNCTION pg_catalog.%1$s_in(cstring) RETURNS %1$s LANGUAGE internal IMMUTABLE STRICT AS ''textin'';
      CREATE FUNCTION pg_catalog.%1$s_out(%1$s) RETURNS cstring LANGUAGE internal IMMUTABLE STRICT AS ''textout'';
      CREATE TYPE %1$s (INPUT = %1$s_in, OUTPUT = %1$s_out, TYPMOD_IN = bittypmodin, LIKE = text)', type);
  END LOOP;
END $$;
CREATE TABLE no_embeddings (embedding vector(1536));

CREATE SCHEMA cases;
CREATE TABLE cases.tables AS
SELECT 't' || row_number() OVER () AS name, type, string_to_array(edges, '|') AS edges FROM (VALUES
  ('bool', 't|f'),
  ('int2', '-32768|0|32767'),
  ('int4', '-2147483648|2147483647'),
  ('int8', '-9223372036854775808|9223372036854775807'),
  ('float4', '0.1|1e-45|3.4028235e38|NaN|Infinity|-Infinity'),
  ('float8', '0.1|5e-324|1.7976931348623157e308|1e15|NaN|Infinity|-Infinity'),
  ('numeric', '0|-1.50|100|0.12345678901234567'),
  ('numeric numeric(38,0) numeric(78,0)', '-99999999999999999999999999999999999999|10'),
  ('numeric(8,3)', '-99999.999|0.001|10'),
  ('numeric(5,-2)', '1234500'),
  ('numeric(65,30)', '100000000|-99999999999999999999.000000000000000001|0'),
  ('numeric(65,30)', '0.000000000000000000000000000001'),
  ('text varchar varchar(12) citext name', E'| a |NULL|\t\n\\é''"😀,{}'),
  ('char(4) bpchar', '|ab| a|éééé'),
  ('bytea', '|\x00ff5c'),
  ('uuid', '00000000-0000-0000-0000-000000000000|ffffffff-ffff-ffff-ffff-ffffffffffff'),
  ('json jsonb', 'null|"é\n"|{ "b":[1.10, null],  "aa":123456789012345678901234567890 }'),
  ('date', '0001-01-01|1969-12-31|9999-12-31|0044-03-15 BC|10000-01-01'),
  ('time', '00:00|12:00:10.5|23:59:59.999999'),
  ('time(3)', '10:20:30.120'),
  ('timestamp timestamptz timestamp(3)', '0001-01-01|1969-12-31 23:59:59.5|9999-12-31 23:59:58.999999|2024-06-01 12:00+02|0044-03-15 BC'),
  ('mood', 'sad|it''s "fine"'),
  ('vector(3) vector', '[0,0,0]|[0.1,-3.4028235e+38,1e-45]'),
  ('halfvec(3)', '[0,0,0]|[0.099975586,-65504,1]'),
  ('tsvector', '|fat:2A,4 ''it''''s'':1 é:16383'),
  -- These are stored as text.
  ('pair', '(1,"a b")|(,)'),
  ('sparsevec(5)', '{}/5|{1:0.5,5:-1}/5'),
  ('interval', '-178000000 years|1 mon -2 days 00:00:00.000001'),
  ('timetz', '24:00-15:59'),
  ('inet cidr', '10.0.0.0/8|::1'),
  ('macaddr macaddr8', '08:00:2b:01:02:03'),
  ('money oid xid xid8 cid "char" bit varbit refcursor tsquery jsonpath xml', '0|1'),
  ('int2vector oidvector', '1 2'),
  ('point tid', '(0,1)'),
  ('line lseg box path polygon', '((0,0),(1,1.5))'),
  ('circle', '<(0,0),1>'),
  ('int4range int8range numrange daterange tsrange tstzrange', 'empty|(,)'),
  ('int4multirange int8multirange nummultirange datemultirange tsmultirange tstzmultirange', '{}|{(,)}'),
  ('pg_lsn', 'FFFFFFFF/FFFFFFFF'),
  ('pg_snapshot txid_snapshot', '10:20:14'),
  ('aclitem', '=r/root'),
  ('regclass regcollation regconfig regdictionary regnamespace regoper regoperator regproc regprocedure regrole regtype', '1')
) cases (types, edges), unnest(string_to_array(types, ' ')) type;

DO $$ DECLARE t record; BEGIN
  FOR t IN TABLE cases.tables LOOP
    EXECUTE format('CREATE TABLE %s (id int PRIMARY KEY, one %s, many %2$s[])', t.name, t.type);
    EXECUTE format('INSERT INTO %s VALUES (0, NULL, NULL), (-1, NULL, ''{}''), (-2, NULL, %L)', t.name,
      -- KalamDB's arrays have only the years 1 to 9999, and an array of boxes has another delimiter.
      ARRAY(SELECT edge FROM unnest(t.edges) edge WHERE edge !~ ' BC$|^10000-' AND t.type <> 'box') || NULL::text);
    FOR id IN 1..cardinality(t.edges) LOOP
      EXECUTE format('INSERT INTO %s VALUES (%s, %L)', t.name, id, t.edges[id]);
    END LOOP;
  END LOOP;
END $$;
