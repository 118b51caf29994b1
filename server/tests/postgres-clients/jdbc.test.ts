// Runs JdbcTest.java. It needs a JDK, so only the long form runs it.
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { isLong } from "../../../link-ts/test/support/form.js";
import { useListener } from "./listener.js";

describe.runIf(isLong)("JDBC", () => {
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
