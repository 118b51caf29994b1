-- The columns of the catalog relations, including those that no recorded query reads.

SELECT * FROM information_schema.schemata WHERE schema_name = 'shop';

SELECT * FROM information_schema.tables WHERE table_schema IN ('public', 'shop') AND table_name <> 'titles';

SELECT * FROM information_schema.columns WHERE table_schema IN ('public', 'shop') AND table_name <> 'titles';

-- Views are read-only, and their text is not reformatted.
-- ignore: view_definition, is_updatable, is_insertable_into
SELECT * FROM information_schema.views WHERE table_schema = 'public';

SELECT * FROM information_schema.sequences;

-- PostgreSQL also lists each NOT NULL as a CHECK constraint.
SELECT * FROM information_schema.table_constraints WHERE table_schema <> 'pg_catalog' AND constraint_name !~ 'not_null';

SELECT * FROM information_schema.check_constraints WHERE constraint_schema = 'public' AND constraint_name !~ 'not_null';

SELECT * FROM information_schema.key_column_usage WHERE table_schema <> 'pg_catalog';

SELECT * FROM information_schema.constraint_column_usage WHERE table_schema <> 'pg_catalog';

SELECT * FROM information_schema.referential_constraints;

SELECT * FROM pg_tables WHERE schemaname IN ('public', 'shop');

SELECT * FROM pg_indexes WHERE schemaname IN ('public', 'shop');

SELECT * FROM pg_sequence;

SELECT * FROM pg_attribute WHERE attrelid IN ({{authors}}, {{books}}, {{shop."Orders"}}, {{titles}}) AND attnum > 0;

-- There are no operator classes.
-- ignore: indclass
SELECT * FROM pg_index WHERE indrelid = {{books}};

-- There are no operator oids, and expressions are stored as SQL.
-- ignore: conpfeqop, conppeqop, conffeqop, conbin
SELECT *, pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid IN ({{books}}, {{shop.parcels}});

SELECT oid, oid::regtype, typname, typlen, typtype, typcategory, typarray FROM pg_type
WHERE oid IN (SELECT atttypid FROM pg_attribute WHERE attrelid IN ({{authors}}, {{books}}, {{shop."Orders"}}) AND attnum > 0);

-- A table has no row type, so `stock` returns `record`.
-- ignore: prolang, proargdefaults
SELECT *, pg_get_function_arguments(oid), pg_get_function_identity_arguments(oid), pg_get_function_result(oid)
FROM pg_proc WHERE proname IN ('touch', 'cheap', 'retire');

-- ignore: specific_name
SELECT * FROM information_schema.routines WHERE routine_name IN ('touch', 'cheap', 'retire');

-- ignore: tgqual
SELECT t.*, proname, pg_get_triggerdef(t.oid) FROM pg_trigger t JOIN pg_proc p ON p.oid = tgfoid WHERE NOT tgisinternal;

SELECT * FROM information_schema.triggers;

-- Npgsql and ADBC recognise a type by its receive function.
SELECT typname, typinput, typoutput, typreceive::text, typsend, proname, rngsubtype, rngmultitypid
FROM pg_type t JOIN pg_proc p ON p.oid = typreceive LEFT JOIN pg_range ON rngtypid = t.oid
WHERE typsend != 0 AND typname IN ('bool', 'bytea', '_int4', 'int4range', 'interval', 'jsonb', 'nummultirange', 'varchar');

SELECT 'touch'::regproc, 'public.touch'::regproc = oid, 0::regproc FROM pg_proc WHERE proname = 'touch';
