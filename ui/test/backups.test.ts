// @tier slow

import { readdirSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Fixture } from "./support/fixture";

const fixture = new Fixture(`
  CREATE USER TABLE notes (id BIGINT PRIMARY KEY);
  EXECUTE AS USER 'alice' (INSERT INTO notes VALUES (1), (2), (3))
`);

test("takes a backup, and lists it with its job", async () => {
  const directory = join(fixture.server.folder, "it's a backup");
  const root = await fixture.visit("/backups");
  await root.press("Choose destination");
  await root.fill({ Directory: directory });
  // The directory does not exist until the first backup creates it.
  root.expectedFailures = /404/;
  await root.press("Show backups");
  await root.sees("NOT_FOUND");
  await root.press("Back up the database");
  await root.sees(/^complete$/);
  await root.sees(/^completed$/);
  const [manifest = ""] = readdirSync(join(directory, "manifests"));
  await root.sees(manifest.replace(".json", ""));
  await root.inspect("backups");
});

test("an administrator and a user download only the exports that they may read", async () => {
  const root = await fixture.visit("/exports");
  await root.fill({ "User to export": "alice" });
  await root.press("Export the rows of alice");
  await root.page.getByRole("progressbar").waitFor();
  await root.sees("3 row(s) in 1 table(s)");
  await root.inspect("exports");

  const [[id] = []] = await fixture.cells("SHOW EXPORT FOR 'alice'");
  const zip = (await root.download(`Download ${id}`)).toString("latin1");
  expect(zip).toMatch(/^PK.*default\/notes\/part-00000\.parquet/s);

  const alice = await fixture.visit("/exports", "alice");
  await alice.press("Export the rows of alice");
  await alice.sees("3 row(s) in 1 table(s)");
  const downloads = alice.page.getByRole("button", { name: "Download" });
  await expect.poll(() => downloads.count()).toBe(1);
  const exports = await fixture.cells("SHOW EXPORT FOR 'alice'");
  const [ownId] = exports.find(([other]) => other !== id) ?? [];
  const own = (await alice.download(`Download ${ownId}`)).toString("latin1");
  expect(own).toMatch(/^PK.*default\/notes\/part-00000\.parquet/s);
});
