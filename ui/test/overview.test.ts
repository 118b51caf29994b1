// @tier slow

// The overview, and the words on table access, which are compared with what a signed-in user can really do.
import { execFileSync } from "node:child_process";
import type { KalamError } from "kalam-link";
import { expect, test } from "vitest";
import { Fixture, PASSWORD } from "./support/fixture";

const PUBLIC = "ACCESS_LEVEL='PUBLIC'";
const OPEN = `${PUBLIC}, WRITE_LEVEL='PUBLIC'`;
const TTL = "TTL_SECONDS=86400";
const MINE = "(author = CURRENT_USER())";

/** Each table's label, type, options and further statements, in which `@` is the table. */
const TABLES: Record<string, [string, string, string, ...string[]]> = {
  notes: ["Per user", "USER", ""],
  receipts: ["Per user", "USER", "WRITE_LEVEL='SERVICE'"],
  events: ["Per user", "STREAM", TTL],
  typing: ["Open", "STREAM", `${TTL}, ${PUBLIC}`],
  ticker: ["Read-only", "STREAM", `${TTL}, ${PUBLIC}, WRITE_LEVEL='SERVICE'`],
  readings: [
    "Policies",
    "STREAM",
    `${TTL}, ${PUBLIC}`,
    `CREATE POLICY p ON @ FOR INSERT WITH CHECK ${MINE}`,
  ],
  invoices: ["Locked", "SHARED", ""],
  hidden: [
    "Locked",
    "SHARED",
    "ACCESS_LEVEL='RESTRICTED', WRITE_LEVEL='PUBLIC'",
  ],
  prices: ["Read-only", "SHARED", PUBLIC],
  wiki: ["Open", "SHARED", OPEN],
  guestbook: ["Open", "SHARED", OPEN, "REVOKE UPDATE ON @ FROM user"],
  owned: [
    "Open",
    "SHARED",
    OPEN,
    "ALTER TABLE @ SET TBLPROPERTIES (OWNER_COLUMN='author', ON_PURGE='DELETE')",
  ],
  signed_in: [
    "Open",
    "SHARED",
    "",
    "CREATE POLICY p ON @ USING (auth.uid() IS NOT NULL)",
  ],
  emptied: [
    "Locked",
    "SHARED",
    OPEN,
    "CREATE POLICY p ON @ USING (true)",
    "DROP POLICY p ON @",
  ],
  unreadable: [
    "Locked",
    "SHARED",
    OPEN,
    "CREATE POLICY p ON @ FOR DELETE USING (true)",
  ],
  posts: [
    "Policies",
    "SHARED",
    "",
    `CREATE POLICY p ON @ USING ${MINE}`,
    "CREATE POLICY q ON @ FOR SELECT USING (true)",
  ],
  checked: [
    "Open",
    "SHARED",
    "",
    `CREATE POLICY p ON @ USING (true) WITH CHECK ${MINE}`,
  ],
  restricted: [
    "Policies",
    "SHARED",
    "",
    "CREATE POLICY p ON @ USING (true)",
    `CREATE POLICY q ON @ AS RESTRICTIVE USING ${MINE}`,
    "CREATE POLICY r ON @ AS RESTRICTIVE FOR DELETE USING (false)",
  ],
};

const fixture = new Fixture(
  Object.entries(TABLES)
    .flatMap(([name, [level, type, options, ...more]]) =>
      [
        `CREATE ${type} TABLE @ (id INT PRIMARY KEY, author TEXT, body TEXT) ${options && `WITH (${options})`}`,
        "INSERT INTO @ VALUES (1, 'root', '')",
        level === "Per user"
          ? "EXECUTE AS USER 'alice' (INSERT INTO @ VALUES (2, 'alice', ''))"
          : "INSERT INTO @ VALUES (2, 'alice', '')",
        ...more,
      ].map((sql) => sql.replace("@", name)),
    )
    .join(";"),
);

test("the words on who can read and write match what a user can do", async () => {
  const root = await fixture.visit("/");
  await root.sees("Every user can write to 6 open tables.");
  await root.sees("0 jobs failed");
  await root.inspect("overview");
  const rows = await root
    .field("Table access")
    .locator("tbody tr")
    .evaluateAll((rows) =>
      rows.map((row) => Array.from(row.children, (cell) => cell.textContent)),
    );
  const alice = fixture.client("alice");
  const succeeds = (sql: string) =>
    alice.query(sql).then(
      ({ results }) => results[0]?.row_count === 1,
      (error: KalamError) => {
        expect(error.code, sql).toMatch(
          /PERMISSION_DENIED|NOT_FOUND|UNSUPPORTED/,
        );
        return false;
      },
    );
  for (const [name, [level]] of Object.entries(TABLES)) {
    const [, label, words = ""] =
      rows.find(([id]) => id === `default.${name}`) ?? [];
    expect.soft(label, name).toBe(level);
    const reached = { read: 0, insert: 0, update: 0, delete: 0 };
    for (const [id, author] of [
      [1, "root"],
      [2, "alice"],
    ] as const) {
      const row = `WHERE id = ${id}`;
      if (await succeeds(`SELECT * FROM ${name} ${row}`)) reached.read += 1;
      if (
        await succeeds(
          `INSERT INTO ${name} VALUES (${id + 2}, '${author}', '')`,
        )
      )
        // A row that root does not get is not root's, whatever its author is.
        reached.insert +=
          author === "alice"
            ? 1
            : (await fixture.cells(`SELECT id FROM ${name} WHERE id = 3`))
                .length;
      if (await succeeds(`UPDATE ${name} SET body = 'edited' ${row}`))
        reached.update += 1;
      if (await succeeds(`DELETE FROM ${name} ${row}`)) reached.delete += 1;
    }
    for (const [operation, count] of Object.entries(reached)) {
      const subject = [
        "Users cannot",
        "(Each user|Policies decide)",
        "Every user",
      ][count];
      expect
        .soft(words, name)
        .toMatch(new RegExp(`${subject}[^.]* ${operation}`));
    }
  }

  await root.press("default.wiki", "link");
  await root.sees(
    "Warning: this table is open. Every user can read, insert, update and delete any row.",
  );
  await root.inspect("open-table");
  await root.command("default.invoices");
  await root.sees("Locked Users cannot read, insert, update or delete rows.");
});

test("a regular user sees the server's health, and a snippet that connects", async () => {
  const alice = await fixture.visit("/", "alice");
  await alice.sees("Healthy");
  const program = String(await alice.field("Snippet").textContent())
    .replace("USER_NAME", "alice")
    .replace("PASSWORD", PASSWORD);
  expect(
    execFileSync(process.execPath, ["--input-type=module", "--eval", program], {
      cwd: import.meta.dirname,
      encoding: "utf8",
    }),
  ).toContain("alice");
});
