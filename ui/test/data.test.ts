// @tier slow

import { expect, test } from "vitest";
import { CHAT } from "./support/chat";
import { Fixture } from "./support/fixture";

const fixture = new Fixture(CHAT);

test("paginates, sorts and filters rows", async () => {
  const root = await fixture.visit("/data");
  const firstId = () => expect.poll(async () => (await root.rows())[0]?.[0]);
  await root.press("messages user", "link");
  await root.sees("Rows 1–200");
  await root.inspect("data");
  await root.press("Next page");
  await firstId().toBe("201");
  await root.press("id bigint");
  await firstId().toBe("1");
  await root.press("id bigint");
  await firstId().toBe("250");
  await root.fill({
    "Filter column": "body",
    "Filter operator": "contains",
    "Filter value": "LUNCH",
  });
  await root.keys("Enter");
  await firstId().toBe("247");
  await root.fill({ "Filter value": "%" });
  await root.keys("Enter");
  await root.sees("Remove a filter");
  await root.press(/^Remove filter/);
  await root.press("Open in SQL Studio");
  await root.press("Run");
  await root.sees("36 rows");
});

test("inserts, edits and deletes as another user, previewing each statement", async () => {
  const root = await fixture.visit("/data/chat/messages");
  const stored = () =>
    fixture.cells(
      "EXECUTE AS USER 'alice' (SELECT id, author, body FROM chat.messages ORDER BY id)",
    );
  await root.fill({ "View as user": "alice" });
  await root.keys("Enter");
  await root.sees("No rows");
  for (const id of ["1", "2", "3"]) {
    await root.press("Insert row");
    await root.fill({ id, author: "alice", body: "'); DROP TABLE x; --\\" });
    if (id === "1") await root.inspect("insert");
    await root.confirm(
      "Insert",
      "EXECUTE AS USER 'alice' (INSERT INTO chat.messages",
    );
  }
  await root.sees("Rows 1–3");
  await root.inGrid("End", "ArrowLeft", "Enter");
  await root.page.keyboard.type("first line");
  await root.keys("Shift+Enter", "2", "Enter");
  expect((await stored())[0]).toEqual(["1", "alice", "'); DROP TABLE x; --\\"]);
  await root.confirm("Update", "SET body = 'first line");
  await root.page.getByRole("gridcell", { name: "alice" }).first().dblclick();
  await root.keys("Enter");
  await root.press("Set to NULL", "checkbox");
  await root.confirm("Update", "SET author = NULL");
  await root.inGrid("ArrowDown", "Space", "ArrowDown", "Space", "Delete");
  await root.confirm("Delete", /WHERE id = 2\s+OR id = 3/);
  expect(await stored()).toEqual([["1", null, "first line\n2"]]);
  await root.press("Back to my rows");
  await root.sees("Rows 1–200");
});

test("viewing as a user ends with the table, so an import writes the administrator's rows", async () => {
  await fixture.root.query(
    "CREATE USER TABLE chat.drafts (id INT PRIMARY KEY)",
  );
  const root = await fixture.visit("/data/chat/messages");
  await root.fill({ "View as user": "alice" });
  await root.keys("Enter");
  await root.sees("You are reading and writing as");
  await root.press("drafts user", "link");
  await root.drop("drafts.csv", "id\n1\n");
  await root.confirm("Import", "INSERT INTO");
  expect(await fixture.cells("SELECT id FROM chat.drafts")).toEqual([[1]]);
});

test("an import guesses neither its header nor its encoding, and reports the file's row", async () => {
  await fixture.root.query(
    `CREATE TABLE chat.people (id INT PRIMARY KEY, "имя" TEXT, "город" TEXT)`,
  );
  const root = await fixture.visit("/data/chat/people");
  await root.drop("note.csv", "id,\n1,\n2,a note\n3,\n");
  await root.sees("row 2 has 2 cells and the header has 1");
  await root.drop("1251.csv", Buffer.from("id,a\n1,\xc8\xec\xff", "latin1"));
  await root.sees("its encoding is not UTF-8");

  await root.drop("corner.csv", ",Город\n1,Омск\n2,Тула\n");
  await root.fill({ "Column 1": "id" });
  await root.confirm("Import", "INSERT INTO");
  expect(await fixture.cells("SELECT * FROM chat.people ORDER BY id")).toEqual([
    [1, null, "Омск"],
    [2, null, "Тула"],
  ]);

  const lines = Array.from(
    { length: 299 },
    (_, at) => `${at + 3},${"x".repeat(1_000)}`,
  );
  await root.drop("long.csv", ["id,имя", "", ",", ...lines, "1,x"].join("\n"));
  await root.page
    .getByRole("dialog")
    .getByRole("button", { name: "Import" })
    .click();
  await root.sees("(row 302)");
});

test("deletes one of two identical rows in a STREAM table", async () => {
  await fixture.root.query(
    "INSERT INTO chat.typing VALUES (1, 'mei'), (1, 'mei')",
  );
  const root = await fixture.visit("/data/chat/typing");
  await root.inGrid("Delete");
  await root.confirm("Delete", "WHERE _seq =");
  expect(await fixture.cells("SELECT * FROM chat.typing")).toEqual([
    [1, "mei"],
  ]);
});

test("creates, alters and drops a table through forms", async () => {
  const root = await fixture.visit("/data");
  await root.press("New table");
  await root.fill({
    "Table name": "orders",
    Namespace: "shop",
    "Table type": "SHARED",
    "Column name": "user",
  });
  await root.press("Add column");
  await root.fill({ "Column name": "items", Type: "INT", Default: "1" });
  await root.inspect("new-table");
  await root.confirm("Create table", "CREATE SHARED TABLE shop.orders");
  await root.press("Structure");
  await root.press("Add column");
  await root.fill({ "Column name": "Note" });
  await root.confirm("Alter table", 'ADD COLUMN "Note" TEXT');
  await root.press("Change items");
  await root.fill({ "Column name": "pieces", Type: "BIGINT", Default: "2" });
  await root.press("Not null", "checkbox");
  await root.confirm("Alter table", "RENAME COLUMN items TO pieces");
  await root.inspect("structure");
  await root.press("Drop user");
  await root.fill({ "Name to confirm": "user" });
  await root.confirm("Drop", 'DROP COLUMN "user"');
  await root.press("Options");
  await root.fill({ "Access level": "PUBLIC", "Flush policy": "rows:500" });
  await root.confirm("Alter table", "ACCESS_LEVEL = 'PUBLIC'");
  expect(
    (
      await fixture.client("alice").query("DESCRIBE shop.orders")
    ).results[0]?.rows?.slice(1),
  ).toEqual([
    ["pieces", "BIGINT", false, false, "2", 2],
    ["Note", "TEXT", true, false, null, 3],
  ]);
  await root.press("Drop table");
  await root.fill({ "Name to confirm": "orders" });
  await root.confirm("Drop", "DROP TABLE shop.orders");
  expect(await fixture.cells("SHOW TABLES IN shop")).toEqual([]);
});

test("creates a table from a dropped file, and writes nothing from an invalid file", async () => {
  const root = await fixture.visit("/data");
  const lines = Array.from(
    { length: 8_000 },
    (_, at) => `Zoë ${at},0${at},${at}.5,2026-01-31`,
  );
  await root.drop(
    "People 2026.csv",
    ["First Name,Zip,Score,Joined", ...lines].join("\n"),
  );
  await root.confirm("Create table", /zip TEXT,\s+score DOUBLE,\s+joined DATE/);
  await root.sees("8,000 rows");
  await root.inspect("import");
  await root.confirm("Import", "INSERT INTO");

  await root.drop("wrong.csv", "first_name,score,extra\na,1,x\nb,many,y");
  await root.sees("Choose a target column for “extra”");
  await root.fill({ extra: "(skip)" });
  await root.sees("Row 2, score: “many” is not a number");
  await root.keys("Escape");

  const [chooser] = await Promise.all([
    root.page.waitForEvent("filechooser"),
    root.press("Import"),
  ]);
  await chooser.setFiles({
    name: "excel.csv",
    mimeType: "text/csv",
    buffer: Buffer.from(
      "\ufeff;\r\nFirst name;Score\nJürgen;-1,5\r\n",
      "utf16le",
    ),
  });
  await root.confirm("Import", "UTF-16LE");
  expect(
    await fixture.cells(
      "SELECT count(*), min(first_name), min(score), min(zip) FROM people_2026",
    ),
  ).toEqual([["8001", "Jürgen", -1.5, "00"]]);
});

test("deletes one of two identical rows in a table without a primary key", async () => {
  await fixture.root.query(
    "CREATE TABLE chat.log (n INT); INSERT INTO chat.log VALUES (1), (1)",
  );
  const root = await fixture.visit("/data/chat/log");
  await root.inGrid("Delete");
  await root.confirm("Delete", /WHERE "?_row_id"? =/);
  expect(await fixture.cells("SELECT * FROM chat.log")).toEqual([[1]]);
});
