// Runs JdbcTest.java. It needs a JDK and PgBouncer, so only the long form runs it.
// @tier slow
import { once } from "node:events";
import { chmod, mkdtemp, rm, writeFile } from "node:fs/promises";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { isLong } from "../../../link-ts/test/support/form.js";
import { useListener } from "./listener.js";

describe.runIf(isLong).each(["directly", "behind PgBouncer"])(
  "JDBC %s",
  (route) => {
    const { url, connect, run } = useListener();

    /** Starts PgBouncer for the current test, and returns its URL. */
    async function startPooler(): Promise<URL> {
      const [direct, pooled] = [new URL(url()), new URL(url())];
      const probe = createServer().listen(0, "127.0.0.1");
      await once(probe, "listening");
      pooled.port = String((probe.address() as AddressInfo).port);
      await once(probe.close(), "close");

      const directory = await mkdtemp(join(tmpdir(), "pgbouncer-"));
      onTestFinished(() => rm(directory, { recursive: true }));
      await chmod(directory, 0o755);
      const config = join(directory, "pgbouncer.ini");
      const lines = [
        "[databases]",
        `kalamdb = host=127.0.0.1 port=${direct.port} user=${direct.username} password=${direct.password}`,
        "[pgbouncer]",
        "listen_addr = 127.0.0.1",
        `listen_port = ${pooled.port}`,
        "unix_socket_dir =",
        "auth_type = any",
        "ignore_startup_parameters = extra_float_digits",
        // PgBouncer does not run as root.
        process.getuid?.() === 0 ? "user = nobody" : "",
      ];
      await writeFile(config, lines.join("\n"));
      void run("/usr/sbin/pgbouncer", [config]);
      const pool = connect({ connectionString: pooled.href });
      await expect
        .poll(() => pool.query("SELECT 1"), { timeout: 60_000 })
        .toBeDefined();
      return pooled;
    }

    test("passes its tests", async () => {
      const { host, username, password } =
        route === "directly" ? new URL(url()) : await startPooler();
      const { code, stderr } = await run("java", [
        "--class-path=/usr/share/java/postgresql.jar",
        // The driver sends the JVM's time zone at startup, and adds its offset to dates and times.
        "-Duser.timezone=Asia/Kolkata",
        join(import.meta.dirname, "JdbcTest.java"),
        `jdbc:postgresql://${host}/kalamdb?user=${username}&password=${password}`,
      ]);
      expect(code, stderr).toBe(0);
    });
  },
);
