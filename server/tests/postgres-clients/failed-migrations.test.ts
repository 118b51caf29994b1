// Each real migrator applies a migration that fails at its last statement, and then the corrected migration.
// @tier slow
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { drizzle } from "drizzle-orm/node-postgres";
import { migrate } from "drizzle-orm/node-postgres/migrator";
import { describe, expect, test } from "vitest";
import { isLong } from "../../../link-ts/test/support/form.js";
import { frameworksPython, python, useListener } from "./listener.js";

const LOGIN = "migrator:password-of-migrator";

const DRIZZLE_INITIAL = [
  "CREATE TABLE legacy (id integer PRIMARY KEY)",
  "CREATE TABLE notes (id integer PRIMARY KEY, title text, stars text)",
];
const DRIZZLE_CHANGE = [
  "CREATE TABLE tags (id serial PRIMARY KEY)",
  "DROP TABLE legacy CASCADE",
  "ALTER TABLE notes ADD COLUMN heading text",
  "UPDATE notes SET heading = title",
  "ALTER TABLE notes DROP COLUMN title",
  "ALTER TABLE notes ALTER COLUMN stars SET DATA TYPE integer USING stars::integer",
  "CREATE INDEX headings ON notes USING btree (heading)",
];

describe.each([
  ["alembic", "alembic_version"],
  ["drizzle", "drizzle.__drizzle_migrations"],
  // Only the long tests install Django.
  ...(isLong ? [["django", "django_migrations"]] : []),
])("%s", (migrator, history) => {
  const { server, url, connect, run } = useListener();

  /** Applies the first migration, and the second one if it has a last statement. Returns the error, or an empty string. */
  async function applyMigrations(lastStatement = ""): Promise<string> {
    if (migrator === "drizzle") return applyWithDrizzle(lastStatement);
    const script = `python/migrate_with_${migrator}.py`;
    const { code, stderr } = await run(
      migrator === "django" ? frameworksPython : python,
      ["-B", join(import.meta.dirname, script), lastStatement],
      { env: { DATABASE_URL: url(LOGIN) } },
    );
    return code === 0 ? "" : stderr;
  }

  function applyWithDrizzle(lastStatement: string): Promise<string> {
    const migrationsFolder = join(server().folder, "migrations");
    mkdirSync(join(migrationsFolder, "meta"), { recursive: true });
    const files = [DRIZZLE_INITIAL];
    if (lastStatement) files.push([...DRIZZLE_CHANGE, lastStatement]);
    const entries = files.map((statements, idx) => {
      const sql = statements.join(";--> statement-breakpoint\n");
      writeFileSync(join(migrationsFolder, `${idx}.sql`), sql);
      return { idx, when: idx + 1, tag: `${idx}`, breakpoints: true };
    });
    const journal = join(migrationsFolder, "meta/_journal.json");
    writeFileSync(journal, JSON.stringify({ entries }));
    const db = drizzle(connect({ connectionString: url(LOGIN) }));
    return migrate(db, { migrationsFolder }).then(
      () => "",
      (error) => `${error} ${error.cause}`,
    );
  }

  test("a failed migration changes neither the dump nor any user's rows", async () => {
    const root = connect();
    const rows = async (text: string) =>
      (await root.query({ text, rowMode: "array" })).rows;
    const rowsOf = (table: string) =>
      rows(`SELECT * FROM all_users('${table}') ORDER BY _user, id`);
    const state = async () => ({
      dump: server().shell("dump", "--schema"),
      notes: await rowsOf("notes"),
      legacy: await rowsOf("legacy"),
      history: await rows(`SELECT * FROM all_users('${history}')`),
    });
    for (const sql of [
      "CREATE USER migrator WITH PASSWORD 'password-of-migrator' ROLE dba",
      "ALTER USER migrator SET kalam.user_rows = 'all'",
    ])
      await root.query(sql);
    expect(await applyMigrations()).toBe("");
    for (const user of ["alice", "bob"])
      for (const sql of [
        `CREATE USER ${user} WITH PASSWORD 'password-of-${user}'`,
        `EXECUTE AS USER '${user}' (INSERT INTO legacy VALUES (1))`,
        `EXECUTE AS USER '${user}' (INSERT INTO notes VALUES (1, 'cold of ${user}', '1'))`,
        "STORAGE FLUSH TABLE notes",
        `EXECUTE AS USER '${user}' (INSERT INTO notes VALUES (2, 'hot of ${user}', '2'))`,
      ])
        await root.query(sql);
    const before = await state();

    const addCheck = "ALTER TABLE notes ADD CONSTRAINT enough_stars CHECK";
    expect(await applyMigrations(`${addCheck} (stars > 1)`)).toMatch(
      /violat.*enough_stars|enough_stars.*violat/,
    );
    expect(await state()).toEqual(before);

    expect(await applyMigrations(`${addCheck} (stars > 0)`)).toBe("");
    expect(
      await rows(
        "SELECT _user, stars, heading FROM all_users('notes') ORDER BY _user, id",
      ),
    ).toEqual([
      ["alice", 1, "cold of alice"],
      ["alice", 2, "hot of alice"],
      ["bob", 1, "cold of bob"],
      ["bob", 2, "hot of bob"],
    ]);
    const dump = server().shell("dump", "--schema");
    expect(dump).toMatch(/enough_stars/);
    expect(dump).not.toMatch(/legacy|title/);
  });
});
