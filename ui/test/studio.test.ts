// @tier slow

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { CHAT } from "./support/chat";
import { Fixture } from "./support/fixture";

const METRICS_TOKEN = "metrics-token-of-tests";

const fixture = new Fixture(CHAT, {
  KALAMDB_METRICS_TOKEN: METRICS_TOKEN,
  KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS: "600000",
});

test("autocompletes from the schema, including a newly created table", async () => {
  const root = await fixture.visit("/sql");
  await root.run("CREATE TABLE chat.fresh (id INT PRIMARY KEY, mileage INT)");
  await root.sees("created successfully");
  for (const [typed, offered] of [
    ["SELECT * FROM chat.fr", "fresh"],
    ["SELECT * FROM chat.fresh WHERE mil", "mileage"],
  ] as const) {
    await root.fill({ SQL: typed });
    await expect
      .poll(
        async () => {
          const shown = await root.page.getByRole("option").allInnerTexts();
          if (shown.length === 0) await root.keys("End", "Control+Space");
          return shown.join();
        },
        { interval: 300 },
      )
      .toContain(offered);
  }
});

test("runs several statements, a selection, the statement at the cursor and parameters, separately in each tab", async () => {
  const root = await fixture.visit("/sql");
  await root.run("SELECT '😀;' AS a;\nSELECT 2 AS b");
  await root.seesRows([["2"]]);
  await root.press("Result 1");
  await root.seesRows([["😀;"]]);
  await root.reach(root.field("SQL"));
  await root.keys("Control+End", "Control+Shift+Enter");
  await root.seesRows([["2"]]);
  await root.keys("Control+Home", "Shift+End", "Control+Enter");
  await root.seesRows([["😀;"]]);
  await root.press("New tab");
  await root.fill({
    SQL: "INSERT INTO chat.messages (id, body, room_id) VALUES ($1, $2, $3) -- not $4",
    $1: "9007199254740993",
    $2: "it's",
    $3: "null",
  });
  await root.press("Run");
  await root.sees("Inserted 1 row");
  expect(
    await fixture.cells(
      "DELETE FROM chat.messages WHERE room_id IS NULL RETURNING id, body",
    ),
  ).toEqual([["9007199254740993", "it's"]]);
  await root.press("Close Query 2");
  await root.seesRows([["😀;"]]);
  await root.command("Reopen closed tab");
  expect(await root.field("$2").inputValue()).toBe("it's");
});

test("saved queries and history are private and follow the user across browsers; EXPLAIN renders as a tree", async () => {
  const root = await fixture.visit("/sql");
  await root.run("CREATE USER 'bob' WITH PASSWORD 'not-for-the-history'");
  await root.sees("User 'bob' created");
  const sql =
    "-- Who writes where?\nSELECT r.name AS room, m.author, count(*) AS messages, max(m.sent_at) AS latest\nFROM chat.messages m\nJOIN chat.rooms r ON r.id = m.room_id\nWHERE m.id > $1\nGROUP BY r.name, m.author\nORDER BY messages DESC, latest DESC;";
  await root.fill({ SQL: sql, $1: "20" });
  await root.keys("Control+Enter", "Control+S");
  await root.fill({ Name: "Busiest authors" });
  await root.confirm("Save", "SAVE QUERY 'Busiest authors'");
  expect(
    await fixture.cells("SELECT query, parameters FROM system.saved_queries"),
  ).toEqual([[sql, "[20]"]]);
  expect(
    (
      await fixture.client("alice").query("SELECT * FROM system.saved_queries")
    ).rows(),
  ).toEqual([]);

  const other = await fixture.visit("/sql");
  await other.press(/^Busiest authors/);
  await other.press("Run");
  await other.sees("15 rows");
  await other.inspect("studio");
  await other.press("Delete Busiest authors");
  await other.confirm("Delete", "DROP SAVED QUERY");
  await other.press("History");
  await other.press(/-- Who writes where/);
  await other.press("Explain");
  await other
    .field("Plan")
    .locator("li li li")
    .getByText("HashJoin")
    .first()
    .waitFor();
  await other.inspect("explain");
  expect(
    String(await fixture.cells("SELECT query FROM system.query_history")),
  ).not.toContain("not-for-the-history");
  await other.press("Clear history");
  await other.confirm("Delete", "CLEAR QUERY HISTORY");
  expect(
    await fixture.cells(
      "SELECT name FROM system.saved_queries UNION ALL SELECT name FROM system.query_history",
    ),
  ).toEqual([]);
});

test("formats SQL, and shows an error with its location, its hint and earlier results", async () => {
  const root = await fixture.visit("/sql");
  root.expectedFailures = /status of 40[04]/;
  await root.fill({ SQL: "select id,name from chat.rooms" });
  await root.press("Format");
  await expect
    .poll(() => root.page.locator(".cm-line").allTextContents())
    .toEqual(["SELECT", "  id,", "  name", "FROM", "  chat.rooms"]);
  await root.run("SELECT 1;\nSELECT * FROM chat.mesages");
  await root.sees("did you mean `chat.messages`?");
  await root.seesRows([["1"]]);
  await root.inspect("error");
  await root.press("Go to line 2, column 20");
  expect(await root.page.locator(".mistake").textContent()).toBe("mesages");
  await root.fill({ SQL: "SELECT 1;\n\nSELECT '😀' frm wrong" });
  await root.keys("Control+End", "Control+Shift+Enter");
  await root.sees("Go to line 3, column 16");
});

test("cancelling stops the statement on the server", async () => {
  const root = await fixture.visit("/sql");
  const headers = { authorization: `Bearer ${METRICS_TOKEN}` };
  const metrics = async () =>
    (await fetch(`${fixture.server.url}/metrics`, { headers })).text();
  await root.run(
    "SELECT sum(a.n * b.n % 7) FROM generate_series(1, 1000000) a(n), generate_series(1, 1000000) b(n)",
  );
  await expect.poll(metrics).toMatch(/^kalamdb_sql_running [1-9]/m);
  await root.press("Cancel");
  await root.sees("Cancelled");
  await expect.poll(metrics).toMatch(/^kalamdb_sql_running 0/m);
});

test("scrolls to the middle and the end of a million rows", async () => {
  const root = await fixture.visit("/sql");
  await root.run(
    "SELECT n, 'row ' || n AS label FROM generate_series(1, 1000000) AS numbers(n) ORDER BY n",
  );
  await root.sees("1,000,000 rows");
  await root.page
    .getByRole("grid")
    .evaluate((grid) => grid.scrollTo(0, grid.scrollHeight / 2));
  await expect
    .poll(async () => Math.round(Number((await root.rows())[0]?.[0]) / 1000))
    .toBe(500);
  await root.inGrid("Control+End");
  const visible = await root.page.locator(".cursor").evaluate((cell) => {
    const { x, bottom } = cell.getBoundingClientRect();
    return document.elementFromPoint(x + 5, bottom - 5)?.textContent;
  });
  expect(visible).toBe("row 1000000");
  expect((await root.rows()).length).toBeLessThan(50);
});

test("every type survives display, export and import, and stored text is never interpreted", async () => {
  const columns =
    "(id BIGINT PRIMARY KEY, t TEXT, j JSON, y BYTES, n DECIMAL(30,4), ts TIMESTAMP, dt DATETIME, d DATE, c TIME, b BOOLEAN, f DOUBLE, u UUID, e EMBEDDING(2))";
  await fixture.root.query(`CREATE TABLE kinds ${columns}; CREATE TABLE copied ${columns};
    INSERT INTO kinds VALUES (-9007199254740993, '<img src=x onerror=alert(1)>', '{"big":9007199254740993}', X'00ff41', -12345678901234567890.0123, '9999-12-31 23:59:59.999999',
      '1969-12-31T23:59:50.000001Z', '2026-01-31', '12:30:00', true, -1e300, '67e55044-10b1-426f-9247-bb680e5fe0c8', '[0.5,-1]');
    INSERT INTO kinds (id, y) VALUES (4, X'fb01');
    INSERT INTO kinds (id, t) VALUES (2, '=1+1'), (3, 'a,"b"\n\\''ü')`);
  const root = await fixture.visit("/sql");
  await root.run("SELECT * FROM kinds ORDER BY id");
  await root.sees("<img src=x onerror=alert(1)>");
  expect(await root.page.locator("main img").count()).toBe(0);
  await root.inGrid("ArrowRight", "ArrowRight", "Enter");
  await root.sees('"big": 9007199254740993');
  await root.press("Text");
  await root.sees('{"big":9007199254740993}');
  await root.keys("Escape", "ArrowRight", "Enter");
  await root.sees("00 ff 41");
  await root.inspect("cell");
  await root.keys("Escape");

  const files = new Map<string, Buffer>();
  for (const format of ["CSV", "JSON", "Parquet"])
    files.set(format.toLowerCase(), await root.download(`Export ${format}`));
  expect(String(files.get("csv"))).toContain("2,'=1+1,");
  const checkCopy = async () => {
    const all = (table: string) =>
      fixture.cells(
        `SELECT *, CAST(ts AS TEXT) AS exact FROM ${table} ORDER BY id`,
      );
    expect(await all("copied")).toEqual(await all("kinds"));
    await fixture.root.query("DELETE FROM copied WHERE true");
  };
  await root.command("default.copied");
  for (const [format, content] of files) {
    await root.drop(`kinds.${format}`, content);
    await root.confirm("Import", "INSERT INTO");
    await checkCopy();
    const file = join(fixture.server.folder, `kinds.${format}`);
    writeFileSync(file, content);
    fixture.server.shell(
      "import",
      file,
      "--into",
      "default.copied",
      ...(format === "csv" ? ["--excel"] : []),
    );
    await checkCopy();
  }
});

test("a dollar-quoted body is one statement without parameters, and its errors have a context", async () => {
  const root = await fixture.visit("/sql");
  await root.run(
    `CREATE FUNCTION chat.half(INT) RETURNS INT LANGUAGE plpgsql AS $body$
BEGIN
  IF $1 % 2 = 1 THEN RAISE 'odd'; DELETE FROM messages; END IF;
  RETURN $1 / 2;
END;
$body$;
SELECT chat.half(8)`,
  );
  await root.seesRows([["4"]]);
  expect(await root.field("$1").count()).toBe(0);
  await root.run("CALL chat.half(1)");
  await root.sees("Context: function chat.half, line 3");
});

test("shows the dates in an array as dates", async () => {
  const root = await fixture.visit("/sql");
  await root.run("SELECT ARRAY[DATE '2026-03-01'] AS days");
  await root.seesRows([['["2026-03-01"]']]);
});

test("aligns headers with numbers, and charts a result, also live", async () => {
  await fixture.root.query(`CREATE SHARED TABLE readings (device TEXT, at TIMESTAMP, celsius DOUBLE, PRIMARY KEY (device, at));
    INSERT INTO readings SELECT (ARRAY['attic', 'cellar'])[n % 2 + 1], to_timestamp(1790000000 + n * 60), round(20 - n % 2 * 8 + 3 * sin((60 - n) / 7.0), 1)
    FROM generate_series(1, 60) AS numbers(n)`);
  const root = await fixture.visit("/sql");
  const legend = () =>
    expect.poll(() =>
      root.page.locator(".u-series:not(:first-child)").allTextContents(),
    );
  await root.run(
    "SELECT device, min(celsius) AS low, max(celsius) AS high FROM readings GROUP BY 1 ORDER BY 1",
  );
  await root.seesRows([
    ["attic", "17", "23"],
    ["cellar", "9", "15"],
  ]);
  const rightEdges = await root.page
    .locator(".grid tr > :last-child > :first-child")
    .evaluateAll((cells) =>
      cells.map((cell) => {
        const text = new Range();
        text.selectNodeContents(cell);
        return Math.round(text.getBoundingClientRect().right);
      }),
    );
  expect(rightEdges).toEqual(Array(3).fill(rightEdges[0]));

  await root.press("Chart");
  await root.fill({ "Y axis": "(all numbers)" });
  await root.field("Bar chart of (all numbers) by device").waitFor();
  await root.page.locator(".u-over").hover({ position: { x: 20, y: 20 } });
  await legend().toEqual(["low17", "high23"]);
  await root.page.mouse.move(0, 0);
  await root.inspect("chart-bars");
  await root.run("SELECT device FROM readings");
  await root.sees("Nothing to chart");
  await root.run(
    "SELECT 260000000000000000 + n AS id, n FROM generate_series(1, 501) AS numbers(n)",
  );
  await root.sees("Showing the first 500 rows.");

  await root.run("SELECT * FROM readings ORDER BY at DESC");
  await legend().toEqual(["attic20", "cellar12.4"]);
  await root.press("Watch live");
  await root.sees("No changes yet");
  await legend().toEqual(["attic20", "cellar12.4"]);
  await fixture.root.query(
    "INSERT INTO readings VALUES ('attic', to_timestamp(1790003700), 24.5)",
  );
  await legend().toEqual(["attic24.5", "cellar12.4"]);
  await root.inspect("chart-live");
});
