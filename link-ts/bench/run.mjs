// Benchmarks the client in Chromium (K2 in the `kalam bench` catalogue). Run it with `npm run bench -w kalam-link`.
// KALAMDB_SERVER_BINARY selects the server binary, which defaults to the one that `make run` builds.
import { spawn } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { homedir, tmpdir } from "node:os";
import { join } from "node:path";
import { chromium } from "playwright-core";

const PASSWORD = "Root-secret-123";
const LOADS = 11;
const BROWSERS = [
  "/usr/bin/chromium",
  "/usr/bin/chromium-browser",
  "/usr/bin/google-chrome",
];
const target =
  process.env.CARGO_TARGET_DIR ?? join(homedir(), ".cache/kalamdb/target");
const binary =
  process.env.KALAMDB_SERVER_BINARY ?? join(target, "debug/kalamdb-server");

const here = import.meta.dirname;
const files = {
  "/browser.js": [
    "text/javascript",
    readFileSync(join(here, "../dist/browser.js")),
  ],
  "/empty.js": ["text/javascript", "export {};"],
  "/page.js": ["text/javascript", readFileSync(join(here, "page.js"))],
  "/": ["text/html", "<!doctype html><title>bench</title>"],
};

function serve() {
  const server = createServer((request, response) => {
    const [type, body] = files[request.url] ?? ["text/plain", undefined];
    response.writeHead(body === undefined ? 404 : 200, {
      "content-type": type,
    });
    response.end(body);
  });
  return new Promise((resolve) =>
    server.listen(0, "127.0.0.1", () =>
      resolve({ server, url: `http://127.0.0.1:${server.address().port}` }),
    ),
  );
}

function startDatabase(directory) {
  const child = spawn(binary, [], {
    env: {
      ...process.env,
      KALAMDB_DATA_DIR: directory,
      KALAMDB_SERVER_PORT: "0",
      KALAMDB_ROOT_PASSWORD: PASSWORD,
    },
    stdio: ["ignore", "pipe", "pipe"],
  });
  return new Promise((resolve, reject) => {
    const onOutput = (chunk) => {
      const [, url] = /ready at (http:\S+)/.exec(chunk.toString()) ?? [];
      if (url) resolve({ child, url });
    };
    child.stdout.on("data", onOutput);
    child.stderr.on("data", onOutput);
    child.once("exit", (code) =>
      reject(new Error(`the server exited with ${code}`)),
    );
  });
}

/** Runs `measure` in a new page and returns its result. */
async function inFreshPage(browser, pages, measure, argument) {
  const context = await browser.newContext();
  const page = await context.newPage();
  await page.goto(pages);
  const took = await page.evaluate(measure, argument);
  await context.close();
  return took;
}

/** Measures the baseline cost of any import, in milliseconds. */
const emptyImport = (browser, pages) =>
  inFreshPage(browser, pages, async () => {
    const started = performance.now();
    await import("/empty.js");
    return performance.now() - started;
  });

/** Measures the milliseconds from importing the package to the first row, with a token or a password. */
const firstRow = (browser, pages, database, token) =>
  inFreshPage(
    browser,
    pages,
    async ([url, password, token]) => {
      const started = performance.now();
      const { Auth, createClient } = await import("/browser.js");
      const auth = token ? Auth.jwt(token) : Auth.basic("root", password);
      const client = createClient({ url, auth });
      const [row] = await client.live("SELECT body FROM bench.t").ready();
      if (row.body !== "first") throw new Error("another row");
      return performance.now() - started;
    },
    [database, PASSWORD, token],
  );

const median = (times) => times.toSorted((a, b) => a - b)[times.length >> 1];

const ratio = (a, b) => (a / b).toFixed(2);

const directory = mkdtempSync(join(tmpdir(), "kalam-bench-"));
const pages = await serve();
const database = await startDatabase(directory);
const browser = await chromium.launch({
  executablePath: BROWSERS.find(existsSync),
  args: ["--no-sandbox", "--disable-gpu"],
});
try {
  const page = await browser.newPage();
  await page.goto(pages.url);
  await page.evaluate(
    async ([url, password]) => {
      const { Auth, createClient } = await import("/browser.js");
      const client = createClient({ url, auth: Auth.basic("root", password) });
      await client.query("CREATE NAMESPACE bench");
      await client.query(
        "CREATE TABLE bench.t (id INT PRIMARY KEY, body TEXT) WITH (TYPE='SHARED')",
      );
      await client.insert("bench.t", { id: 1, body: "first" });
      await import("/page.js");
    },
    [database.url, PASSWORD],
  );
  const { batches, changes } = await page.evaluate(() => globalThis.measure());
  console.log(
    `batch of 1,000 rows to objects: ${batches.ours.toFixed(0)} µs; JSON.parse alone ${batches.parse.toFixed(0)} µs; ratio ${ratio(batches.ours, batches.parse)}`,
  );
  console.log(
    `20,000 single changes: ${changes.ours.toFixed(0)} ms; by hand ${changes.handwritten.toFixed(0)} ms; ratio ${ratio(changes.ours, changes.handwritten)}`,
  );
  await page.close();
  const login = await fetch(`${database.url}/v1/api/auth/login`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ user: "root", password: PASSWORD }),
  });
  const { access_token } = await login.json();
  for (const [name, token] of [
    ["a token", access_token],
    ["a password", undefined],
  ]) {
    const loads = [];
    const empty = [];
    for (let n = 0; n < LOADS; n += 1) {
      loads.push(await firstRow(browser, pages.url, database.url, token));
      empty.push(await emptyImport(browser, pages.url));
    }
    console.log(
      `import to first row with ${name}: ${median(loads).toFixed(1)} ms (${Math.min(...loads).toFixed(1)} to ${Math.max(...loads).toFixed(1)}); an empty module alone ${median(empty).toFixed(1)} ms`,
    );
  }
} finally {
  await browser.close();
  pages.server.close();
  database.child.removeAllListeners("exit");
  database.child.kill();
  rmSync(directory, { recursive: true, force: true });
}
