// @tier slow

import { expect, test } from "vitest";
import { Fixture } from "./support/fixture";

const fixture = new Fixture(`
CREATE USER 'o''neil' WITH INTERNAL;
CREATE USER 'leaver' WITH INTERNAL;
CREATE USER 'worker' WITH INTERNAL ROLE service;
CREATE NAMESPACE team;
CREATE SHARED TABLE team."Docs" (id INT PRIMARY KEY, org_id INT, "user" TEXT, deleted_at TIMESTAMP);
CREATE SHARED TABLE team.members (user_id TEXT, org_id INT, PRIMARY KEY (user_id, org_id));
CREATE USER TABLE team."Notes" (id INT PRIMARY KEY, body TEXT);
CREATE USER TABLE credits (id INT PRIMARY KEY) WITH (WRITE_LEVEL = 'SERVICE');
INSERT INTO team.members VALUES ('alice', 1);
INSERT INTO team."Docs" VALUES (1, 1, 'alice', NULL), (2, 1, 'o''neil', NOW()), (3, 2, 'o''neil', NULL);
EXECUTE AS USER 'o''neil' (INSERT INTO team."Notes" VALUES (1, 'first'), (2, 'second'));
EXECUTE AS USER 'leaver' (INSERT INTO team."Notes" VALUES (1, 'farewell'));
DROP USER 'leaver'`);

test("creates policies from templates, alters and drops them, and tests them as a user", async () => {
  const root = await fixture.visit("/policies");
  root.expectedFailures = /status of 40[34]/;
  const testAs = async (user: string, statement: string) => {
    await root.fill({ Statement: statement, "User to test": user });
    await root.keys("Enter");
  };
  await root.press(/^team\."Docs"/, "link");
  await root.sees("Row-level security off");
  await testAs("alice", 'SELECT id FROM team."Docs" ORDER BY id');
  await root.sees("The table is hidden from alice.");

  await root.press("New policy");
  await root.fill({ Template: "Members read", Name: "Members read" });
  await root.sees("The first policy enables row-level security");
  await root.inspect("new-policy");
  await root.confirm(
    "Create policy",
    /"Members read" ON team\."Docs" FOR SELECT\s+USING \(org_id IN \(SELECT org_id FROM team\.members WHERE user_id = CURRENT_USER\(\)\)\)/,
  );
  // The test runs again after each change.
  await root.seesRows([["1"], ["2"]]);
  await root.press("New policy");
  await root.fill({ Template: "Hide deleted rows" });
  await root.confirm(
    "Create policy",
    /AS RESTRICTIVE FOR SELECT\s+USING \(deleted_at IS NULL OR "user" = CURRENT_USER\(\)\)/,
  );
  await root.sees("alice can read 1 of 3 rows.");
  await root.inspect("policies");

  await root.press("Edit Members read");
  await root.fill({ USING: "" });
  await root.sees("ALTER POLICY cannot remove USING");
  await root.fill({ Name: "everyone", USING: "true" });
  await root.confirm(
    "Alter policy",
    /ALTER POLICY "Members read" ON team\."Docs"\s+USING \(true\);/,
  );
  await root.seesRows([["1"], ["3"]]);

  await testAs(
    "alice",
    `INSERT INTO team."Docs" (id, "user") VALUES (4, 'alice')`,
  );
  await root.sees(/^permission denied: no INSERT policy/);
  await root.press("New policy");
  await root.fill({ Template: "Own rows" });
  await root.confirm("Create policy", "own_rows");
  await root.sees("Inserted 1 row(s), then rolled back");
  await testAs(
    "alice",
    'SELECT 1); COMMIT; DELETE FROM team."Docs" WHERE (true',
  );
  await root.sees("Enter one SELECT, INSERT, UPDATE or DELETE.");
  expect(await fixture.cells('SELECT id FROM team."Docs" ORDER BY id')).toEqual(
    [[1], [2], [3]],
  );

  await root.press("Change privileges");
  await root.fill({ Column: "org_id" });
  await root.confirm("Change privilege", "REVOKE UPDATE (org_id)");
  await root.sees(/^REVOKE UPDATE \(org_id\)/);
  await testAs("alice", 'UPDATE team."Docs" SET org_id = 2 WHERE id = 1');
  await root.sees("users may not update column 'org_id'");
  await testAs("alice", "INSERT INTO credits VALUES (1)");
  await root.sees("permission denied: write to");
  await testAs("worker", "SELECT 1");
  await root.sees("worker has the role service, which bypasses");

  for (const name of ["everyone", "own_rows"]) {
    await root.press(`Drop ${name}`);
    await root.confirm("Drop", `DROP POLICY ${name}`);
  }
  await root.sees("the table has no permissive policy");
  expect(
    await fixture.cells("SELECT policy_name, kind FROM system.policies"),
  ).toEqual([["hide_deleted_rows", "RESTRICTIVE"]]);
});

test("lists the users of a USER table, and runs SQL Studio and Live as one of them", async () => {
  const root = await fixture.visit("/sql");
  root.expectedFailures = /status of 40[04]/;
  await root.press('Query team."Notes"');
  await root.press("Run");
  await root.sees(/^Notice: /);
  await root.field("Schema").getByText("body text").waitFor();
  await root.inspect("schema");

  await root.command("team.Notes");
  await root.press("List the users of this table");
  const users = () =>
    root.field("Users with rows").locator("tbody tr").allTextContents();
  await expect
    .poll(users)
    .toEqual([
      expect.stringMatching(/^o'neil\s*2/),
      expect.stringMatching(/^leaver dropped\s*1/),
    ]);
  await root.inspect("table-users");
  await root.fill({ "Search users": "O'N" });
  await root.keys("Enter");
  await expect.poll(users).toHaveLength(1);
  await root.press("View rows of o'neil");
  await root.sees("Rows 1–2");

  await root.press("Open in SQL Studio");
  await root.sees("Running as o'neil");
  await root.run("SELECT 1;\nSELECT '😀' frm wrong");
  await root.sees("Go to line 2, column 16");
  await root.run(
    `BEGIN;\nINSERT INTO team."Notes" VALUES (3, CURRENT_USER()) -- a comment\n;\nCOMMIT;\nSELECT body FROM team."Notes" ORDER BY id`,
  );
  await root.seesRows([["first"], ["second"], ["o'neil"]]);
  await root.inspect("run-as-user");

  const cookies = await root.page.context().cookies();
  await root.fill({ SQL: 'SELECT id FROM team."Notes" WHERE id > 2' });
  await root.press("Watch live");
  await root.seesRows([["3"]]);
  await fixture.root.query(
    `INSERT INTO team."Notes" VALUES (4, 'of root'); EXECUTE AS USER 'o''neil' (INSERT INTO team."Notes" VALUES (5, 'pushed'))`,
  );
  await root.seesRows([["3"], ["5"]]);
  expect(await fixture.cells("SELECT user_id FROM system.live")).toEqual([
    ["o'neil"],
  ]);
  expect(
    await fixture.cells(
      "SELECT DISTINCT actor_user_id, target FROM system.audit_log WHERE action = 'ISSUE_TOKEN'",
    ),
  ).toEqual([["root", "o'neil"]]);
  await root.inspect("live-as-user");

  // Stopping revokes the user's token, and leaves the administrator signed in.
  const [logout] = await Promise.all([
    root.page.waitForResponse("**/auth/logout"),
    root.press("Stop"),
  ]);
  expect(logout.status()).toBe(200);
  expect(await root.page.context().cookies()).toEqual(cookies);
  await expect
    .poll(() =>
      fixture.cells("SELECT * FROM system.sessions WHERE user_id = 'o''neil'"),
    )
    .toEqual([]);
  await root.fill({ "Run as user": "worker" });
  await root.press("Watch");
  await root.sees("Live can run only as an account with the role user");
});
