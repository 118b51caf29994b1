// Runs each pytest file against its own server.
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { python, useListener } from "./listener.js";

describe.each(["psycopg", "sqlalchemy", "alembic"])("%s", (client) => {
  const { run } = useListener();

  test("passes its tests", async () => {
    const file = join(import.meta.dirname, `python/test_${client}.py`);
    const { code, stdout, stderr } = await run(python, [
      "-Bm",
      "pytest",
      "-q",
      "--tb=short",
      "-pno:cacheprovider",
      "--basetemp=pytest",
      file,
    ]);
    expect(code, stdout + stderr).toBe(0);
  });
});
