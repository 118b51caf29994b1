// @tier slow

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { Fixture } from "./support/fixture";

const directory = mkdtempSync(join(tmpdir(), "kalam-backups-"));
afterAll(() => rmSync(directory, { recursive: true, maxRetries: 5 }));

const fixture = new Fixture(
  `CREATE USER TABLE notes (id INT PRIMARY KEY);
  CREATE USER TABLE credits (id INT PRIMARY KEY);
  EXECUTE AS USER 'alice' (INSERT INTO notes VALUES (1), (2))`,
  { KALAMDB_BACKUP_DIRECTORY: directory, KALAMDB_BACKUP_CONTINUOUS: "true" },
);

/** Writes until the commit log covers `seconds` after the first backup, and returns the end of the log. */
async function coveredTime(seconds: number): Promise<string> {
  let end = 0;
  await expect
    .poll(
      async () => {
        await fixture.root.query("CREATE NAMESPACE n; DROP NAMESPACE n");
        const [backup = []] = await fixture.cells("SHOW BACKUPS");
        end = Number(backup[12]) / 1000;
        return end - Number(backup[2]) / 1000;
      },
      { timeout: 60_000, interval: 200 },
    )
    .toBeGreaterThan(seconds * 1000);
  return new Date(end).toISOString();
}

test("previews a restore to a time, and restores only the selected tables", async () => {
  const time = await coveredTime(3);
  await fixture.root.query(
    `EXECUTE AS USER 'alice' (DELETE FROM notes);
    EXECUTE AS USER 'alice' (INSERT INTO credits VALUES (7))`,
  );
  const root = await fixture.visit("/users?user=alice");
  await root.press("Restore to a time");
  await root.sees(/^You can restore any time from 2.* UTC\.$/);
  await root.fill({ Time: time });
  await root.sees("Preview the changes first.");
  await root.press("Preview changes");
  await root.sees("TABLES (default.credits, default.notes)");
  expect(
    await root.page.locator("dialog[open] tbody td").allTextContents(),
  ).toEqual([
    ...["default.credits", "0", "0", "1", ""],
    ...["default.notes", "2", "0", "0", ""],
  ]);
  expect(await fixture.cells("SELECT id FROM all_users('notes')")).toEqual([]);
  await root.press("default.credits", "checkbox");
  await root.inspect("restore-to-time");
  await root.confirm("Restore rows", `AT '${time}' TABLES (default.notes)`);
  expect(await fixture.cells("SELECT id FROM all_users('credits')")).toEqual([
    [7],
  ]);
  expect(
    await fixture.cells("SELECT id FROM all_users('notes') ORDER BY id"),
  ).toEqual([[1], [2]]);
});
