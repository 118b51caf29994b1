// Values that are easy to lose or misread: empty strings, large values and times.
// @tier slow
import { expect, test } from "vitest";
import { Fixture } from "./support/fixture";

const STARTED = Date.now();
const fixture = new Fixture("", {
  KALAMDB_LIMITS_RESULT_BYTES_MAX: "1048576",
});

test("the insert form keeps the empty string, NULL and the default apart", async () => {
  await fixture.root.query(
    "CREATE TABLE form (id INT PRIMARY KEY, plain TEXT, preset TEXT DEFAULT 'x', needed TEXT NOT NULL, raw BYTES)",
  );
  const root = await fixture.visit("/data/default/form");
  await root.press("Insert row");
  await root.fill({ id: "1" });
  await root.sees("Enter a value for needed");
  await root.fill({
    "If plain is blank": "Empty string",
    "If preset is blank": "NULL",
    "If needed is blank": "Empty string",
    "If raw is blank": "Empty string",
  });
  await root.inspect("insert-blank");
  await root.confirm("Insert", "VALUES (1, '', NULL, '', X'')");
  await root.press("Insert row");
  await root.fill({ id: "2", needed: "n" });
  await root.confirm("Insert", "VALUES (2, NULL, DEFAULT, 'n', NULL)");
  expect(
    await fixture.cells(
      "SELECT plain, preset, needed, encode(raw, 'hex') FROM form ORDER BY id",
    ),
  ).toEqual([
    ["", null, "", ""],
    [null, "x", "n", null],
  ]);
});

test.each([
  ["several", "a, b, raw"],
  ["single", "a"],
])(
  "CSV export and import keep the empty string and NULL apart: %s",
  async (name, columns) => {
    const definition =
      "(id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), a TEXT, b TEXT, raw BYTES)";
    await fixture.root.query(`CREATE TABLE ${name} ${definition}; CREATE TABLE ${name}_copy ${definition};
    INSERT INTO ${name} (a, b, raw) VALUES ('', NULL, X''), (NULL, '', NULL), (' ', ',"",', NULL), ('"', 'x\n""\ny', X'00'), (NULL, NULL, NULL)`);
    const select = (table: string) =>
      `SELECT ${columns} FROM ${table} ORDER BY id`;
    const root = await fixture.visit("/sql");
    await root.run(select(name));
    const csv = await root.download("Export CSV");
    await root.command(`default.${name}_copy`);
    await root.drop("rows.csv", csv);
    await root.press(/^Import \d blank rows? as NULL/, "checkbox");
    await root.confirm("Import", "INSERT INTO");
    expect(await fixture.cells(select(`${name}_copy`))).toEqual(
      await fixture.cells(select(name)),
    );
  },
);

test("a quoted empty CSV cell is NULL where the type has no empty value, and NULL never becomes the empty string", async () => {
  await fixture.root.query(
    "CREATE TABLE quoted (id INT PRIMARY KEY, n INT, t TEXT NOT NULL)",
  );
  const root = await fixture.visit("/data/default/quoted");
  await root.drop("null.csv", "id,n,t\n1,,\n");
  await root.sees("t needs a value");
  await root.keys("Escape");
  await root.drop("quoted.csv", '\n"id";"n";"t";""\n"1";"";"";""\n\n;;;\n');
  await root.confirm("Import", "VALUES (1, NULL, '')");
  expect(await fixture.cells("SELECT * FROM quoted")).toEqual([[1, null, ""]]);
});

test("a table created from JSON keeps strings as text", async () => {
  const root = await fixture.visit("/data");
  await root.drop(
    "versions.json",
    '[{"id": 1, "version": "2.10", "size": 2.5, "day": "2026-01-31"}]',
  );
  await root.sees(/version TEXT,\s+size DOUBLE,\s+day DATE/);
});

test("a page that exceeds the result limit opens truncated, and cells are viewed and edited whole", async () => {
  const body = `${"é".repeat(60_000)}end`;
  await fixture.root.query(`CREATE TABLE large (id INT PRIMARY KEY, body TEXT, doc JSON, raw BYTES, e EMBEDDING(1500));
    CREATE VIEW large_view AS SELECT * FROM large;
    CREATE STREAM TABLE large_stream (id INT PRIMARY KEY, body TEXT) WITH (TTL_SECONDS = 3600)`);
  for (let id = 1; id <= 12; id += 1) {
    await fixture.root.query("INSERT INTO large VALUES ($1, $2, $3, $4, $5)", [
      id,
      body + id,
      JSON.stringify({ body, last: true }),
      new Uint8Array(2_000).fill(255),
      Array.from({ length: 1_500 }, (_, at) => at),
    ]);
    await fixture.root.query("INSERT INTO large_stream VALUES (1, $1)", [
      body + id,
    ]);
  }
  const root = await fixture.visit("/sql");
  root.expectedFailures = /status of 4\d\d/;
  const open = async (table: string) => {
    await root.command(`default.${table}`);
    await root.page.getByText(`FROM default.${table}`).waitFor();
    await root.sees("Large values are truncated");
    await root.sees("Rows 1–12");
  };
  await open("large");
  await root.inspect("truncated");
  expect((await root.rows())[0]?.[1]).toBe(`${"é".repeat(300)}…`);
  await root.inGrid();
  for (const end of [/end1$/, '"last": true', "0007c0", /1499\s*]/]) {
    await root.keys("ArrowRight", "Shift+Enter");
    await root.page.getByRole("dialog").getByText(end).waitFor();
    await root.keys("Escape");
    await root.page.getByRole("dialog").waitFor({ state: "hidden" });
    await root.page.locator("[role=grid]:focus-within").waitFor();
  }
  await root.inGrid("ArrowRight", "Enter");
  await expect.poll(() => root.field("body").inputValue()).toBe(`${body}1`);
  await root.keys("ArrowRight", "!", "Enter");
  await root.confirm("Update", "WHERE id = 1");
  expect(await fixture.cells("SELECT body FROM large WHERE id = 1")).toEqual([
    [`${body}1!`],
  ]);
  await root.press("body text");
  await root.sees("ORDER BY body");
  await root.sees("Rows 1–12");

  for (const table of ["large_view", "large_stream"]) {
    await open(table);
    await expect
      .poll(async () => (await root.rows())[0]?.length)
      .toBe(table === "large_view" ? 5 : 3);
    const id = table === "large_view" ? (await root.rows())[1]?.[0] : 2;
    await root.inGrid("ArrowDown", "ArrowRight", "Shift+Enter");
    await root.sees(new RegExp(`end${id}$`));
    await root.keys("Escape");
  }
});

test("every screen shows times in UTC and says so", async () => {
  await fixture.root.query(`CREATE TABLE times (id INT PRIMARY KEY, at DATETIME);
    INSERT INTO times VALUES (1, '2026-01-31T23:30:00Z')`);
  const root = await fixture.visit("/data/default/times");
  await root.sees("datetime, UTC");
  await root.seesRows([["1", "2026-01-31 23:30:00Z"]]);

  await root.press("Watch live");
  await root.sees("No changes yet");
  await root.seesRows([["1", "2026-01-31 23:30:00Z"]]);
  const before = Date.now();
  await fixture.root.query("DELETE FROM times WHERE id = 1");
  const change = await root.page
    .getByText(/^\d\d:\d\d:\d\d UTC$/)
    .textContent();
  expect(utcSecondsSince(before)).toContain(change?.slice(0, 8));

  await root.command("Sessions");
  const opened = await root.page
    .getByText(/^\d{4}-\d\d-\d\d \d\d:\d\d UTC$/)
    .first()
    .textContent();
  expect(utcSecondsSince(STARTED).map((time) => time.slice(0, 5))).toContain(
    opened?.slice(11, 16),
  );

  await root.command("Metrics");
  const legend = root.page.locator(".u-legend .u-series").first();
  const time = () => legend.locator(".u-value").textContent();
  await expect
    .poll(async () => {
      await root.page.locator(".u-over").first().hover();
      return time();
    })
    .toMatch(/\d/);
  expect(await legend.textContent()).toContain("UTC");
  const shown = await time();
  expect(utcSecondsSince(STARTED)).toContain(shown);
  await root.inspect("metrics-utc");
});

/** Returns every `hh:mm:ss` from the given time until now. */
function utcSecondsSince(epochMs: number): string[] {
  return Array.from({ length: (Date.now() - epochMs) / 1000 + 2 }, (_, at) =>
    new Date(epochMs + at * 1000).toISOString().slice(11, 19),
  );
}
