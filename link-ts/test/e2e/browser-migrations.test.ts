// A tab stays live through renames and a migration, and never receives a row that its user may not read.
// @tier slow
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { clientFactories } from "../support/clients.js";
import { launch, newProfile, serveBeside } from "../support/pages.js";
import { TestServer } from "../support/server.js";

const PASSWORD = "password-of-users";

const PAGE = `<!doctype html><pre id="notes"></pre><pre id="posts"></pre><pre id="comments"></pre>
<script type="module">
  import { Auth, createClient } from "/browser.js";
  const client = createClient({ url: location.origin, auth: Auth.basic("alice", "${PASSWORD}"), namespace: "app" });
  for (const element of document.querySelectorAll("pre"))
    client.live("SELECT * FROM " + element.id + " WHERE id < 10 ORDER BY id").onRows((rows, status) => {
      element.textContent = status + ": " + rows.map((row) => row.heading ?? row.title ?? row.body).join();
    });
</script>`;

function sqlFile(name: string): string {
  const directory = "../../../server/tests/it/large_migration";
  return readFileSync(join(import.meta.dirname, directory, name), "utf8");
}

test.each([
  ["recorded", "16777216"],
  ["staged", "16384"],
])("a tab stays live through a migration with %s writes", async (_, limit) => {
  const [server, browser] = await Promise.all([
    TestServer.start({ KALAMDB_LIMITS_COMMAND_BYTES_MAX: limit }),
    launch(),
  ]);
  onTestFinished(async () => {
    await browser.close();
    await server.dispose();
  });
  const root = clientFactories(() => server).connect();
  const filler =
    "(id, project, title) SELECT n, 2, repeat('secret ', 70) FROM generate_series";
  await root.query(`${sqlFile("schema.sql")}
    CREATE USER alice WITH PASSWORD '${PASSWORD}'; CREATE USER bob WITH PASSWORD '${PASSWORD}';
    INSERT INTO members VALUES ('alice', 1), ('bob', 2);
    EXECUTE AS USER 'alice' (INSERT INTO notes (id, title) VALUES (1, 'note'));
    EXECUTE AS USER 'bob' (INSERT INTO notes ${filler}(1, 20) AS series(n));
    INSERT INTO posts (id, project, is_pinned, title) VALUES (1, 1, true, 'post');
    INSERT INTO posts ${filler}(2, 20) AS series(n);
    STORAGE FLUSH ALL IN app;
    EXECUTE AS USER 'bob' (INSERT INTO notes ${filler}(21, 40) AS series(n));
    INSERT INTO posts ${filler}(21, 40) AS series(n);
    INSERT INTO comments VALUES (1, 1, 'comment'), (2, 2, 'secret')`);

  const page = await (await newProfile(browser)).newPage();
  const frames: string[] = [];
  page.on("websocket", (socket) =>
    socket.on("framereceived", ({ payload }) => frames.push(String(payload))),
  );
  const dist = join(import.meta.dirname, "../../dist");
  await page.goto(await serveBeside(server.url, dist, { "/index.html": PAGE }));
  const expectRows = (...tables: string[]) =>
    expect
      .poll(() => page.locator("pre").allTextContents(), { timeout: 60_000 })
      .toEqual(tables.map((rows) => `live: ${rows}`));
  await expectRows("note", "post", "comment");

  // The helpers of the policies name these columns. Another column then takes one of the names.
  await root.query(`BEGIN MIGRATION;
    ALTER TABLE members RENAME COLUMN project TO project_id;
    ALTER TABLE members ADD COLUMN project INT DEFAULT 2;
    ALTER TABLE posts RENAME COLUMN is_pinned TO is_public;
    ALTER TABLE posts ADD COLUMN is_pinned BOOLEAN DEFAULT true;
    COMMIT`);
  await root.query(`UPDATE posts SET title = 'renamed' WHERE id = 1; UPDATE posts SET title = 'secret 2' WHERE id = 2;
    INSERT INTO comments VALUES (3, 1, 'reply'), (4, 2, 'secret')`);
  await expectRows("note", "renamed", "comment,reply");

  const open = "CREATE POLICY everyone ON posts USING (true)";
  const migration = sqlFile("migration.sql");
  await root.query(`BEGIN MIGRATION; ${open}; ${migration} ROLLBACK`);
  await root.query(
    `BEGIN MIGRATION; ${open}; ${migration} DROP POLICY everyone ON posts; COMMIT`,
  );
  await expectRows("NOTE", "RENAMED", "comment,reply");

  await root.query(`EXECUTE AS USER 'bob' (UPDATE notes SET heading = 'secret 3' WHERE id = 1);
    EXECUTE AS USER 'alice' (UPDATE notes SET heading = 'edited' WHERE id = 1);
    INSERT INTO posts (id, project, heading) VALUES (-1, 2, 'secret'), (0, 1, 'new');
    UPDATE posts SET is_public = false WHERE id = 1`);
  await expectRows("edited", "new,RENAMED", "");

  expect(frames.join()).toContain("RENAMED");
  expect(frames.filter((frame) => /secret/i.test(frame))).toEqual([]);
});
