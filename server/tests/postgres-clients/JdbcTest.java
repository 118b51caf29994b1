import java.math.BigDecimal;
import java.sql.*;
import java.time.*;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.UUID;

/** Tests the PostgreSQL JDBC driver. The only argument is the JDBC URL. */
public class JdbcTest {
    /** The driver switches to a named statement and the binary format after five executions. */
    static final int EXECUTIONS = 8;

    interface Action {
        void run() throws SQLException;
    }

    interface Test {
        void run(Connection db) throws SQLException;
    }

    public static void main(String[] args) {
        Test[] tests = {
            JdbcTest::types, JdbcTest::batches, JdbcTest::fetchSize, JdbcTest::savepoints,
            JdbcTest::generatedKeys, JdbcTest::queryTimeout, JdbcTest::metadata, JdbcTest::arraysAndTimeZone,
        };
        int failures = 0;
        for (Test test : tests) {
            try (Connection db = DriverManager.getConnection(args[0])) {
                test.run(db);
            } catch (SQLException | AssertionError error) {
                error.printStackTrace();
                failures++;
            }
        }
        System.exit(failures);
    }

    static void types(Connection db) throws SQLException {
        roundTrip(db, "BOOLEAN", true);
        roundTrip(db, "SMALLINT", (short) -3);
        roundTrip(db, "INT", 70_000);
        roundTrip(db, "BIGINT", Long.MIN_VALUE);
        roundTrip(db, "REAL", 0.1f);
        roundTrip(db, "DOUBLE PRECISION", 1e300);
        roundTrip(db, "NUMERIC(38,3)", new BigDecimal("-12345678901234567890123456789012345.670"));
        roundTrip(db, "TEXT", "it's \\ \u00e9");
        roundTrip(db, "BYTEA", new byte[] {0, 92, -1});
        roundTrip(db, "UUID", UUID.fromString("67e55044-10b1-426f-9247-bb680e5fe0c8"));
        roundTrip(db, "DATE", LocalDate.parse("1969-12-31"));
        roundTrip(db, "DATE", Date.valueOf("2026-01-31"));
        roundTrip(db, "TIME", LocalTime.parse("12:30:00.25"));
        roundTrip(db, "TIME", Time.valueOf("12:30:00"));
        roundTrip(db, "TIMESTAMP", LocalDateTime.parse("2026-01-31T12:30:00.000001"));
        roundTrip(db, "TIMESTAMP", Timestamp.valueOf("2026-01-31 12:30:00.25"));
        roundTrip(db, "TIMESTAMPTZ", OffsetDateTime.parse("2026-01-31T12:30:00Z"));
        roundTrip(db, "TIMESTAMPTZ", Timestamp.valueOf("2026-01-31 12:30:00.25"));
    }

    static void roundTrip(Connection db, String type, Object value) throws SQLException {
        String table = type.replaceAll("\\W", "") + "_" + value.getClass().getSimpleName().replace("[]", "");
        execute(db, "CREATE TABLE " + table + " (id INT PRIMARY KEY, v " + type + ")");
        var insert = db.prepareStatement("INSERT INTO " + table + " VALUES (?, ?)");
        var select = db.prepareStatement("SELECT v FROM " + table + " WHERE id = ? AND v = ?");
        for (int id = 0; id < EXECUTIONS; id++) {
            check(1, bind(insert, id, value).executeUpdate());
            ResultSet row = bind(select, id, value).executeQuery();
            check(true, row.next());
            check(value, value instanceof byte[] ? row.getBytes(1) : row.getObject(1, value.getClass()));
        }
    }

    static void arraysAndTimeZone(Connection db) throws SQLException {
        execute(db, "CREATE TABLE tagged (id INT PRIMARY KEY, tags TEXT[])");
        var insert = db.prepareStatement("INSERT INTO tagged VALUES (?, ?) RETURNING tags");
        String[] tags = {"a b", null};
        for (int id = 0; id < EXECUTIONS; id++) {
            ResultSet row = bind(insert, id, db.createArrayOf("varchar", tags)).executeQuery();
            check(true, row.next());
            check(tags, row.getArray(1).getArray());
            check(null, insert.getWarnings());
        }
        ResultSet local = db.prepareStatement("SELECT to_char(to_timestamp(0), 'HH24:MI')").executeQuery();
        check(true, local.next());
        check("05:30", local.getString(1));
    }

    static void batches(Connection db) throws SQLException {
        execute(db, "CREATE TABLE sink (id INT PRIMARY KEY, n BIGINT NOT NULL)");
        var upsert = db.prepareStatement(
                "INSERT INTO sink VALUES (?, ?) ON CONFLICT (id) DO UPDATE SET id = EXCLUDED.id, n = EXCLUDED.n");
        for (int n = 0; n < 20; n++) {
            bind(upsert, n % 2, (long) n).addBatch();
        }
        check(20, Arrays.stream(upsert.executeBatch()).sum());
        bind(upsert, 0, 0L).addBatch();
        bind(upsert, 1, null).addBatch();
        checkFails("23502", () -> upsert.executeBatch());
        check(List.of("0 18", "1 19"), rows(execute(db, "SELECT * FROM sink ORDER BY id"), "id", "n"));
    }

    static void fetchSize(Connection db) throws SQLException {
        db.setAutoCommit(false);
        db.setReadOnly(true);
        Statement statement = db.createStatement();
        statement.setFetchSize(100);
        ResultSet result = statement.executeQuery("SELECT n FROM generate_series(1, 1050) AS s(n) ORDER BY n");
        // Another statement runs while the portal is suspended.
        check(List.of("1"), rows(execute(db, "SELECT 1 AS n"), "n"));
        int count = 0;
        while (result.next()) {
            check(++count, result.getInt(1));
        }
        check(1050, count);
        db.commit();
    }

    static void savepoints(Connection db) throws SQLException {
        execute(db, "CREATE TABLE saved (id INT PRIMARY KEY)");
        db.setTransactionIsolation(Connection.TRANSACTION_REPEATABLE_READ);
        db.setAutoCommit(false);
        check(Connection.TRANSACTION_REPEATABLE_READ, db.getTransactionIsolation());
        execute(db, "INSERT INTO saved VALUES (1)");
        Savepoint savepoint = db.setSavepoint();
        execute(db, "INSERT INTO saved VALUES (2)");
        checkFails("23505", () -> execute(db, "INSERT INTO saved VALUES (1)"));
        db.rollback(savepoint);
        db.commit();
        check(List.of("1"), rows(execute(db, "SELECT id FROM saved"), "id"));
    }

    static void generatedKeys(Connection db) throws SQLException {
        execute(db, "CREATE TABLE notes (id SERIAL PRIMARY KEY, body TEXT)");
        var insert = db.prepareStatement("INSERT INTO notes (body) VALUES (?)", Statement.RETURN_GENERATED_KEYS);
        bind(insert, "a").executeUpdate();
        check(List.of("1"), rows(insert.getGeneratedKeys(), "id"));
        bind(insert, "b").addBatch();
        bind(insert, "c").addBatch();
        insert.executeBatch();
        check(List.of("2", "3"), rows(insert.getGeneratedKeys(), "id"));
    }

    static void queryTimeout(Connection db) throws SQLException {
        Statement statement = db.createStatement();
        statement.setQueryTimeout(1);
        String endless = "SELECT sum(n % 7) FROM generate_series(1, 1000000000000) AS s(n)";
        SQLException error = checkFails("57014", () -> statement.executeQuery(endless));
        // The server's own statement timeout has the same SQLSTATE.
        check(true, error.getMessage().contains("user request"));
        check(true, db.isValid(0));
    }

    static void metadata(Connection db) throws SQLException {
        execute(db, "CREATE SCHEMA shop");
        db.setSchema("shop");
        check("shop", db.getSchema());
        execute(db, "CREATE TABLE makers (id INT PRIMARY KEY)");
        execute(db, "CREATE TABLE items (id BIGINT PRIMARY KEY, name VARCHAR(20) UNIQUE, maker INT REFERENCES makers)");
        DatabaseMetaData meta = db.getMetaData();
        check(15, meta.getDatabaseMajorVersion());
        check(true, rows(meta.getSchemas(), "TABLE_SCHEM").containsAll(List.of("public", "shop")));
        check(List.of("items", "makers"), rows(meta.getTables(null, "shop", "%", new String[] {"TABLE"}), "TABLE_NAME"));
        check(List.of("id int8 19 NO", "name varchar 20 YES", "maker int4 10 YES"),
                rows(meta.getColumns(null, "shop", "items", "%"), "COLUMN_NAME", "TYPE_NAME", "COLUMN_SIZE", "IS_NULLABLE"));
        check(List.of("id 1"), rows(meta.getPrimaryKeys(null, "shop", "items"), "COLUMN_NAME", "KEY_SEQ"));
        check(List.of("name", "id"), rows(meta.getIndexInfo(null, "shop", "items", true, false), "COLUMN_NAME"));
        check(List.of("maker makers"), rows(meta.getImportedKeys(null, "shop", "items"), "FKCOLUMN_NAME", "PKTABLE_NAME"));
        check(true, rows(meta.getTypeInfo(), "TYPE_NAME").contains("timestamptz"));
        check("int8", execute(db, "SELECT id FROM items").getMetaData().getColumnTypeName(1));
    }

    static ResultSet execute(Connection db, String sql) throws SQLException {
        Statement statement = db.createStatement();
        statement.execute(sql);
        return statement.getResultSet();
    }

    static PreparedStatement bind(PreparedStatement statement, Object... values) throws SQLException {
        for (int index = 0; index < values.length; index++) {
            statement.setObject(index + 1, values[index]);
        }
        return statement;
    }

    /** Returns these columns of each row, separated by spaces. */
    static List<String> rows(ResultSet result, String... columns) throws SQLException {
        List<String> rows = new ArrayList<>();
        while (result.next()) {
            List<String> values = new ArrayList<>();
            for (String column : columns) {
                values.add(result.getString(column));
            }
            rows.add(String.join(" ", values));
        }
        return rows;
    }

    static void check(Object expected, Object actual) {
        if (!Objects.deepEquals(expected, actual)) {
            throw new AssertionError("expected " + expected + ", but got " + actual);
        }
    }

    static SQLException checkFails(String sqlState, Action action) {
        try {
            action.run();
        } catch (SQLException error) {
            check(sqlState, error.getSQLState());
            return error;
        }
        throw new AssertionError("expected the error " + sqlState);
    }
}
