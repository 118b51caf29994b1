// Runs the scenarios of link-core/scenarios.json with each client, through a proxy that injects faults.
// @tier slow
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { homedir } from "node:os";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { Auth, createClient, type KalamClient } from "kalam-link";
import { afterAll, beforeAll, describe, test, vi } from "vitest";
import { type Fault, ScenarioProxy } from "../support/scenario-proxy.js";
import { binary, TestServer } from "../support/server.js";

interface Scenario {
  name: string;
  operation: "write" | "write_with_id" | "transaction";
  /** How often the client lists the proxy's URL. */
  urls?: number;
  /** The counter must not become negative. */
  increment?: number;
  faults: Fault[];
  outcome: string;
  commits: number;
}

/** Runs an operation with its SQL, a request id, a token and URLs, and returns `success` or the error's outcome. */
type Runner = (...args: string[]) => Promise<string>;

const CORE = fileURLToPath(new URL("../../../link-core", import.meta.url));
const SCENARIOS: Scenario[] = JSON.parse(
  readFileSync(join(CORE, "scenarios.json"), "utf8"),
);

// The scenarios that wait for a resend overlap.
vi.setConfig({ maxConcurrency: 20 });

const inJavaScript =
  (ordered: boolean): Runner =>
  async (operation, sql = "", requestId = "", token = "", ...url) => {
    const client = createClient({ url, auth: Auth.jwt(token), ordered });
    // An ordered write has a number instead of an id.
    const options = operation === "write" || ordered ? {} : { requestId };
    const result =
      operation === "transaction"
        ? client.transaction((tx) => tx.query(sql))
        : client.query(sql, [], options);
    return result
      .then(
        () => "success",
        (error) => error.outcome,
      )
      .finally(() => client.disconnect());
  };

const inProgram =
  (program: string, ...first: string[]): Runner =>
  async (...args) => {
    const env = { ...process.env, PYTHONPATH: join(CORE, "python") };
    const run = promisify(execFile)(program, [...first, ...args], { env });
    return (await run).stdout.trim();
  };

const CLIENTS = {
  "JavaScript, ordered": inJavaScript(true),
  "JavaScript, unordered": inJavaScript(false),
  Python: inProgram(
    join(homedir(), ".cache/kalamdb/python/bin/python"),
    "-B",
    join(CORE, "python/tests/run_scenario.py"),
  ),
  Rust: inProgram(join(dirname(binary), "examples/run_scenario")),
};

let server: TestServer;
let root: KalamClient;
let token: string;
let lastId = 0;

beforeAll(async () => {
  server = await TestServer.start();
  const auth = Auth.basic(server.user, server.password);
  root = createClient({ url: server.url, auth });
  await root.query(`CREATE SHARED TABLE counters (id INT PRIMARY KEY, n INT CHECK (n >= 0));
    CREATE USER 'writer' WITH INTERNAL ROLE service`);
  const key = await root.queryOne("CREATE API KEY 'key' FOR 'writer'");
  token = String(key?.api_key);
});

afterAll(async () => {
  await root.disconnect();
  await server.dispose();
});

describe.concurrent.each(Object.entries(CLIENTS))("%s", (_, run) => {
  test.for(SCENARIOS)("$name", async (scenario, { expect, onTestFinished }) => {
    const { operation, urls = 1, increment = 1, faults } = scenario;
    const proxy = new ScenarioProxy(server.url, faults);
    await proxy.start();
    onTestFinished(() => proxy.stop());
    const id = ++lastId;
    await root.insert("counters", { id, n: 0 });
    const sql = `UPDATE counters SET n = n + ${increment} WHERE id = ${id}`;
    const addresses = Array(urls).fill(proxy.url);
    const outcome = await run(operation, sql, `id-${id}`, token, ...addresses);
    const row = await root.queryOne(`SELECT n FROM counters WHERE id = ${id}`);
    expect({ outcome, commits: row?.n, faults: proxy.faults }).toEqual({
      outcome: scenario.outcome,
      commits: scenario.commits,
      faults: [],
    });
  });
});
