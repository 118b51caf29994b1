// Starts a server with the PostgreSQL listener for a test file, and connects clients to it.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { homedir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import pg from "pg";
import { afterAll, beforeAll, onTestFinished } from "vitest";
import { TestServer, until } from "../../../link-ts/test/support/server.js";

// The virtual environments that `scripts/setup.sh clients` creates.
export const python = join(homedir(), ".cache/kalamdb/python/bin/python");
export const frameworksPython = join(
  homedir(),
  ".cache/kalamdb/python-frameworks/bin/python",
);

/** Runs a server around the tests of the current file or suite. */
export function useListener() {
  const settings = {
    KALAMDB_POSTGRES_LISTEN: "127.0.0.1:0",
    KALAMDB_POSTGRES_AUTH_TIMEOUT_MS: "60000",
  };
  let server: TestServer;

  beforeAll(async () => {
    server = await TestServer.start(settings);
    const address = () =>
      /PostgreSQL clients.*?(127\.0\.0\.1:\d+)\D/.exec(server.output)?.[1] ??
      "";
    await until(() => address() !== "", "the listener logs its address");
    // A restart reuses the port.
    settings.KALAMDB_POSTGRES_LISTEN = address();
  });
  afterAll(() => server?.dispose());

  function url(login = `${server.user}:${server.password}`): string {
    return `postgresql://${login}@${settings.KALAMDB_POSTGRES_LISTEN}/kalamdb?sslmode=disable`;
  }

  /** Returns a pool that closes when the test finishes. */
  function connect(config: pg.PoolConfig = {}): pg.Pool {
    const pool = new pg.Pool({ connectionString: url(), ...config });
    // Idle connections report an error when the server stops.
    pool.on("error", () => {});
    onTestFinished(() => pool.end());
    return pool;
  }

  /** Runs a client with `DATABASE_URL`, and without the developer's libpq settings and locale. */
  async function run(
    command: string,
    args: string[],
    { input = "", env = {} } = {},
  ) {
    const inherited = Object.entries(process.env).filter(
      ([name]) => !name.startsWith("PG"),
    );
    const child = spawn(command, args, {
      cwd: server.folder,
      env: {
        ...Object.fromEntries(inherited),
        LC_ALL: "C.UTF-8",
        DATABASE_URL: url(),
        ...env,
      },
    });
    onTestFinished(() => void child.kill("SIGKILL"));
    child.stdin.end(input);
    const [stdout, stderr, [code]] = await Promise.all([
      text(child.stdout),
      text(child.stderr),
      once(child, "exit"),
    ]);
    return { stdout, stderr, code };
  }

  return { server: () => server, url, connect, run };
}
