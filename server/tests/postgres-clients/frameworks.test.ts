// Runs each program in frameworks/ on its own server. The .out file has the program's output on PostgreSQL with pgvector.
// @tier slow
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import pg from "pg";
import { describe, expect, onTestFinished, test } from "vitest";
import { isLong } from "../../../link-ts/test/support/form.js";
import { frameworksPython, useListener } from "./listener.js";

const directory = join(import.meta.dirname, "frameworks");
const programs = readdirSync(directory).filter((name) =>
  (isLong ? /^run.*\.(py|mjs)$/ : /^run_lang.*\.py$/).test(name),
);
// SQLAlchemy accepts only the longer name of the scheme.
const controlUrl =
  process.env.KALAMDB_CONTROL_URL?.replace(/^postgres:/, "postgresql:") ?? "";

describe.each(programs)("%s", { timeout: 900_000 }, (name) => {
  const { url, run } = useListener();

  async function expectRecordedOutput(DATABASE_URL: string) {
    const file = join(directory, name);
    const PATH = `${directory}/node_modules/.bin:${process.env.PATH}`;
    const { code, stdout, stderr } = await run(
      name.endsWith(".py") ? frameworksPython : "node",
      [file],
      { env: { DATABASE_URL, PATH } },
    );
    expect(code, stdout + stderr).toBe(0);
    expect(stdout).toBe(readFileSync(file.replace(/\w+$/, "out"), "utf8"));
  }

  // SQLAlchemy cannot pass `sslmode` to asyncpg.
  test("on KalamDB", () => expectRecordedOutput(url().replace(/\?.*/, "")));

  test.runIf(controlUrl)("on PostgreSQL", async () => {
    const control = new pg.Pool({ connectionString: controlUrl });
    const database = `kalam_control_${process.pid}`;
    await control.query(`CREATE DATABASE ${database}`);
    onTestFinished(async () => {
      await control.query(`DROP DATABASE ${database} WITH (FORCE)`);
      await control.end();
    });
    await expectRecordedOutput(new URL(database, controlUrl).href);
  });
});
