// @tier slow

import { expect, test } from "vitest";
import { Fixture } from "./support/fixture";

const fixture = new Fixture(`CREATE NAMESPACE app;
  CREATE USER TABLE app.notes (id INT PRIMARY KEY, body TEXT, embedding EMBEDDING(8))`);

test("creates a full-text and a vector index", async () => {
  const root = await fixture.visit("/indexes");
  await root.press("New index");
  await root.sees("CREATE INDEX ON");
  await root.press("Unique per user", "checkbox");
  await root.fill({ Method: "fulltext", Language: "english" });
  await root.confirm(
    "Create index",
    "CREATE INDEX ON app.notes USING fulltext (body) WITH (LANGUAGE = 'english')",
  );
  await root.press("New index");
  await root.fill({ Method: "vector" });
  await root.confirm("Create index", "USING vector (embedding)");
  expect(
    await fixture.cells("SELECT method FROM system.indexes ORDER BY 1"),
  ).toEqual([["fulltext"], ["vector"]]);
});
