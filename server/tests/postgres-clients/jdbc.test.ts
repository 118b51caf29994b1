// Runs JdbcTest.java. It needs a JDK, so only KALAMDB_LONG_TESTS=1 selects it.
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { useListener } from "./listener.js";

describe.runIf(process.env.KALAMDB_LONG_TESTS)("JDBC", () => {
  const { url, run } = useListener();

  test("passes its tests", async () => {
    const { host, username, password } = new URL(url());
    const { code, stderr } = await run("java", [
      "--class-path=/usr/share/java/postgresql.jar",
      // The driver sends the JVM's time zone at startup, and adds its offset to dates and times.
      "-Duser.timezone=Asia/Kolkata",
      join(import.meta.dirname, "JdbcTest.java"),
      `jdbc:postgresql://${host}/kalamdb?user=${username}&password=${password}`,
    ]);
    expect(code, stderr).toBe(0);
  });
});
