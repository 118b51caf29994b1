// Checks that the tarball, installed in an empty directory, works in every supported runtime without configuration.
// @tier slow
import { execFileSync } from "node:child_process";
import {
  cpSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, dirname, join } from "node:path";
import { EdgeRuntime } from "edge-runtime";
import { transformSync } from "esbuild";
import type { Browser } from "playwright-core";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { isLong } from "../support/form.js";
import { launch, open, Pages } from "../support/pages.js";
import { binary, TestServer, until } from "../support/server.js";
import { startWorkerd } from "../support/workerd.js";

const repository = join(import.meta.dirname, "../../..");

let directory: string;
let server: TestServer;
let browser: Browser;

const run = (command: string, args: string[], cwd = directory) =>
  execFileSync(command, args, { cwd, encoding: "utf8" });

beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), "kalam-link-package-"));
  execFileSync("npm", ["pack", "--silent", "--pack-destination", directory], {
    cwd: join(import.meta.dirname, "../.."),
  });
  const tarball =
    readdirSync(directory).find((name) => name.endsWith(".tgz")) ?? "";
  writeFileSync(
    join(directory, "package.json"),
    JSON.stringify({ name: "app", private: true, type: "module" }),
  );
  run("npm", [
    "install",
    "--silent",
    "--no-fund",
    "--no-audit",
    `./${tarball}`,
    "vite@8",
    "esbuild@0.28",
    "webpack@5",
    "webpack-cli@8",
    "workerd@1",
    "jest@30",
    "jest-environment-jsdom@30",
    "vitest@5",
  ]);
  server = await TestServer.start();
  browser = await launch();
}, 600_000);

afterAll(async () => {
  await browser?.close();
  await server?.dispose();
  rmSync(directory, { recursive: true, force: true });
});

/** A README's first program, with the test server's URL and password. */
function first(path = "link-ts/README.md"): string {
  const readme = join(repository, path);
  const [, code = ""] =
    /^```[jt]s first\n(.*?)^```$/ms.exec(readFileSync(readme, "utf8")) ?? [];
  return code
    .replace("http://localhost:8080", server.url)
    .replace("the password that the server showed", server.password);
}

/** The expected output. Each run adds a row. */
const PRINTED = /^\[.*'Mountains or the sea\?'.*\]$/s;

/** Connects, creates a table, inserts a row and reads it with a live query. */
function program(load: string, done: string): string {
  return `${load}
async function main() {
  const client = createClient({ url: globalThis.location?.origin ?? "${server.url}", auth: Auth.basic("root", "${server.password}") });
  await client.query("CREATE NAMESPACE IF NOT EXISTS pack");
  await client.query("CREATE TABLE IF NOT EXISTS pack.t (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), body TEXT) WITH (TYPE='USER')");
  await client.insert("pack.t", { body: "hello" });
  const live = client.live("SELECT body FROM pack.t");
  const [row] = await live.ready();
  await client.disconnect();
  return row.body;
}
main().then((output) => ${done}(output), (error) => ${done}(String(error)));
`;
}

const ESM = 'import { Auth, createClient } from "kalam-link";';
/** Matches the converted core, also if a bundler has renamed, minified or inlined it. */
const CONVERTED_CODE = /Error\(.unreachable.\)/;
const CONVERTED = { title: "hello", isConverted: true };
const PAGE = "(text => { document.title = text; })";

/** Creates a directory with a page and its script, and returns its path. */
function createPage(
  name: string,
  script: string,
  tags = '<script type="module" src="/main.js"></script>',
): string {
  const app = join(directory, name);
  mkdirSync(app);
  writeFileSync(join(app, "index.html"), `<!doctype html>${tags}`);
  writeFileSync(join(app, "main.js"), script);
  return app;
}

function copyBundles(target: string, ...names: string[]): void {
  for (const name of names)
    cpSync(
      join(directory, "node_modules/kalam-link/dist", name),
      join(target, name),
    );
}

/** Opens a page, and returns its title once it has one, and whether it has downloaded the converted core. */
async function visit(files: string, path = "") {
  const pages = new Pages(files);
  pages.forwardTo(server.url);
  await pages.start();
  const { page, errors } = await open(browser, pages.url + path);
  await until(
    async () => errors.length > 0 || (await page.title()) !== "",
    "a title",
  );
  const title = await page.title();
  expect(errors).toEqual([]);
  await page.close();
  await pages.stop();
  return {
    title,
    isConverted: pages.served.some((body) => CONVERTED_CODE.test(String(body))),
  };
}

/** Returns the title of a page that allows WebAssembly. */
async function titleOf(files: string): Promise<string> {
  const { title, isConverted } = await visit(files);
  expect(isConverted).toBe(false);
  return title;
}

/** Opens the same page with a policy that forbids WebAssembly, and connections to other origins. */
function visitWithPolicy(files: string) {
  const page = readFileSync(join(files, "index.html"), "utf8");
  const policy = `<meta http-equiv="Content-Security-Policy" content="default-src 'self'">`;
  writeFileSync(
    join(files, "strict.html"),
    page.replace("<!doctype html>", `$&${policy}`),
  );
  return visit(files, "/strict.html");
}

test("the first program of the README", () => {
  writeFileSync(join(directory, "first.mjs"), first());
  expect(run(process.execPath, ["first.mjs"]).trim()).toMatch(PRINTED);
});

function checkRepositoryReadme(app: string, table: string): void {
  const code = first("README.md").replaceAll("messages", table);
  writeFileSync(join(app, "readme.mjs"), code);
  expect(run(process.execPath, ["readme.mjs"], app)).toBe("[]\n[ 'Hello' ]\n");
}

test("the program of the repository's README", () => {
  checkRepositoryReadme(directory, "from_tarball");
});

// npm clones the last commit and builds the package, which takes minutes.
test.runIf(isLong)(
  "an installation from a git URL",
  { timeout: 1_800_000 },
  () => {
    const app = mkdtempSync(join(tmpdir(), "kalam-link-git-"));
    onTestFinished(() => rmSync(app, { recursive: true, force: true }));
    writeFileSync(join(app, "package.json"), "{}");
    run("npm", ["install", "--no-audit", `git+file://${repository}`], app);
    checkRepositoryReadme(app, "from_git");
  },
);

test("Node, as CommonJS", () => {
  writeFileSync(
    join(directory, "main.cjs"),
    program(
      'const { Auth, createClient } = require("kalam-link");',
      "console.log",
    ),
  );
  expect(run(process.execPath, ["main.cjs"]).trim()).toBe("hello");
});

test("the first program of the README, in a page built with Vite", async () => {
  const app = join(directory, "vite-app");
  mkdirSync(app);
  writeFileSync(
    join(app, "index.html"),
    '<!doctype html><script type="module" src="/main.js"></script>',
  );
  const show = "console.log = (rows) => { document.title = rows.join(); };";
  writeFileSync(join(app, "main.js"), first().replace(/^$/m, show));
  run("npx", ["vite", "build", "vite-app", "--logLevel", "warn"]);
  expect(await titleOf(join(app, "dist"))).toContain("Mountains or the sea?");
});

for (const [name, build] of [
  [
    "esbuild",
    [
      "esbuild",
      "page.js",
      "--bundle",
      "--format=esm",
      "--outfile=esbuild-app/main.js",
      "--log-level=warning",
    ],
  ],
  [
    "webpack",
    [
      "webpack",
      "--mode=production",
      "--entry=./page.js",
      "--output-path=./webpack-app",
      "--output-filename=main.js",
    ],
  ],
] as const)
  test(`a page built with ${name}`, async () => {
    writeFileSync(join(directory, "page.js"), program(ESM, PAGE));
    const app = join(directory, `${name}-app`);
    mkdirSync(app, { recursive: true });
    run("npx", [...build]);
    writeFileSync(
      join(app, "index.html"),
      '<!doctype html><script type="module" src="/main.js"></script>',
    );
    expect(await titleOf(app)).toBe("hello");
    // Unlike webpack, esbuild does not copy the files that a module refers to by URL.
    if (name === "esbuild") copyBundles(app, "converted-core.js");
    expect(await visitWithPolicy(app)).toEqual(CONVERTED);
  });

test("a page built with Vite, with a policy that forbids WebAssembly", async () => {
  const app = createPage("strict-vite-app", program(ESM, PAGE));
  run("npx", ["vite", "build", "strict-vite-app", "--logLevel", "warn"]);
  expect(await visitWithPolicy(join(app, "dist"))).toEqual(CONVERTED);
});

test("a page without a bundler, also with a policy that forbids WebAssembly", async () => {
  const app = createPage(
    "module-app",
    program(ESM.replace("kalam-link", "./lib/browser.js"), PAGE),
  );
  copyBundles(join(app, "lib"), "browser.js", "converted-core.js");
  expect(await titleOf(app)).toBe("hello");
  expect(await visitWithPolicy(app)).toEqual(CONVERTED);
});

test("a classic script tag, also with a policy that forbids WebAssembly", async () => {
  const app = createPage(
    "script-app",
    program("const { Auth, createClient } = KalamLink;", PAGE),
    '<script src="/lib/browser.global.js"></script><script src="/main.js"></script>',
  );
  copyBundles(join(app, "lib"), "browser.global.js", "converted-core.js");
  expect(await titleOf(app)).toBe("hello");
  expect(await visitWithPolicy(app)).toEqual(CONVERTED);
});

test("offline mode, with a policy that forbids WebAssembly", async () => {
  server.shell(
    "-c",
    "CREATE USER TABLE outbox_notes (id INT PRIMARY KEY, body TEXT)",
  );
  const app = createPage(
    "offline-app",
    `import { Auth, createOfflineClient } from "./offline.js";
     async function main() {
       const auth = Auth.basic("root", "${server.password}");
       const keys = { "default.outbox_notes": ["id"] };
       const client = await createOfflineClient({ url: location.origin, auth, name: "app", user: "root", keys });
       await (await client.outbox.insert("default.outbox_notes", { id: 1, body: "hello" })).committed();
       return (await client.queryOne("SELECT body FROM outbox_notes")).body;
     }
     main().catch(String).then(${PAGE});`,
  );
  copyBundles(app, "offline.js", "converted-core-offline.js");
  expect(await visitWithPolicy(app)).toEqual(CONVERTED);
});

test("a Content-Security-Policy that blocks WebAssembly is named in the hint, if the converted core is missing", async () => {
  const app = createPage(
    "policy-app",
    `import { createClient } from "./browser.js";
     createClient({ url: location.origin }).query("SELECT 1").then(() => "loaded", ({ hint }) => String(hint)).then(${PAGE});`,
  );
  copyBundles(app, "browser.js");
  expect((await visitWithPolicy(app)).title).toMatch(
    /wasm-unsafe-eval.*converted core/,
  );
});

test("a worker of a page built with Vite", async () => {
  const app = join(directory, "worker-app");
  mkdirSync(app);
  writeFileSync(
    join(app, "index.html"),
    '<!doctype html><script type="module" src="/main.js"></script>',
  );
  writeFileSync(join(app, "worker.js"), program(ESM, "postMessage"));
  writeFileSync(
    join(app, "main.js"),
    `const worker = new Worker(new URL("./worker.js", import.meta.url), { type: "module" });
     worker.onmessage = ({ data }) => { document.title = data; };`,
  );
  run("npx", ["vite", "build", "worker-app", "--logLevel", "warn"]);
  expect(await titleOf(join(app, "dist"))).toBe("hello");
});

test("a service worker", async () => {
  const app = join(directory, "service-app");
  mkdirSync(app);
  const script = program(
    ESM,
    "((text) => new BroadcastChannel('output').postMessage(text))",
  );
  writeFileSync(join(directory, "service.js"), script);
  run("npx", [
    "esbuild",
    "service.js",
    "--bundle",
    "--outfile=service-app/service.js",
    "--log-level=warning",
  ]);
  writeFileSync(
    join(app, "index.html"),
    `<!doctype html><script>
      new BroadcastChannel("output").onmessage = ({ data }) => { document.title = data; };
      navigator.serviceWorker.register("/service.js");
    </script>`,
  );
  expect(await titleOf(app)).toBe("hello");
});

/** Bundles a Cloudflare Worker, runs it, and returns its URL. */
async function serveInWorkerd(name: string, code: string): Promise<string> {
  writeFileSync(join(directory, `${name}.js`), code);
  run("npx", [
    "esbuild",
    `${name}.js`,
    "--bundle",
    "--format=esm",
    "--conditions=workerd",
    "--loader:.wasm=copy",
    "--asset-names=core",
    `--outfile=${name}-app/main.js`,
    "--log-level=warning",
  ]);
  const workerd = join(directory, "node_modules/.bin/workerd");
  return startWorkerd(workerd, join(directory, `${name}-app`));
}

const textOf = async (url: string) => (await fetch(url)).text();

test("a runtime that imports the wasm as a module", async () => {
  const url = await serveInWorkerd(
    "edge",
    `${program(ESM, "globalThis.ignored ??= ").split("main().then")[0]}
     export default { fetch: async () => new Response(await main().catch(String)) };`,
  );
  expect(await textOf(url)).toBe("hello");
});

test("a client at module level serves consecutive and concurrent requests in workerd", async () => {
  const url = await serveInWorkerd(
    "shared-client",
    `${ESM}
     const client = createClient({ url: "${server.url}", auth: Auth.basic("root", "${server.password}") });
     let connections = 0;
     client.onConnect(() => connections++);
     async function handle(path) {
       if (path === "connections") return connections;
       if (path === "create") return client.query("CREATE USER TABLE requests (id INT PRIMARY KEY, step INT)").then(() => "created");
       // The response cancels the sign-in, which other requests would wait for.
       if (path === "leave") return client.query("SELECT 1"), scheduler.wait(0).then(() => "left");
       const id = Number(path);
       await client.query("INSERT INTO requests VALUES ($1, 1)", [id]);
       const live = client.live("SELECT step FROM requests WHERE id = $1", [id]);
       const [before] = await live.ready();
       await client.transaction((tx) => tx.query("UPDATE requests SET step = step + 1 WHERE id = $1", [id]));
       await client.sync();
       const result = [before.step, live.rows[0].step, client.getSubscriptionCount()];
       // A request can close its query, disconnect, or leave both open.
       if (id % 3 === 0) live.close();
       if (id % 3 === 1) await client.disconnect();
       return result;
     }
     export default { fetch: async ({ url }) => new Response(String(await handle(url.split("/").pop()).catch(String))) };`,
  );
  expect(await textOf(`${url}leave`)).toBe("left");
  expect(await textOf(`${url}create`)).toBe("created");
  const check = async (id: number) =>
    expect(await textOf(url + id)).toBe("1,2,1");
  for (let id = 0; id < 6; id += 1) await check(id);
  await Promise.all(Array.from({ length: 20 }, (_, at) => check(6 + at)));
  expect(Number(await textOf(`${url}connections`))).toBeGreaterThanOrEqual(26);
});

test("the edge runtime of Next.js", async () => {
  writeFileSync(join(directory, "next-edge.js"), program(ESM, "finish"));
  const code = run("npx", [
    "esbuild",
    "next-edge.js",
    "--bundle",
    "--minify",
    "--conditions=edge-light,worker",
    "--log-level=warning",
  ]);
  // Next.js rejects or warns about these calls during the build.
  expect(code).not.toMatch(
    /WebAssembly\.(compile|instantiate)|\beval\(|new Function\(/,
  );
  const output = new Promise((finish) =>
    new EdgeRuntime({
      codeGeneration: { strings: false, wasm: false },
      extend: (context) => Object.assign(context, { finish }),
    }).evaluate(code),
  );
  expect(await output).toBe("hello");
});

test("types resolve in every module resolution mode", {
  timeout: 600_000,
}, () => {
  writeFileSync(
    join(directory, "types.ts"),
    `${ESM}
     const client = createClient({ url: "http://x", auth: Auth.none() });
     const rows: readonly { id: bigint }[] = client.live<{ id: bigint }>("SELECT 1").rows;
     interface Message { id: bigint; body: string }
     const message: Message = { id: 1n, body: "as kalam gen ts types it" };
     void client.insert<Message>("t", [message]);
     void client.update("t", message, message);
     void client.delete("t", message);
     // @ts-expect-error a client has no such method
     client.nothing(rows);`,
  );
  const tsc = join(
    import.meta.dirname,
    "../../../node_modules/@typescript/native/bin/tsc",
  );
  for (const resolution of ["bundler", "nodenext"]) {
    const module = resolution === "bundler" ? "esnext" : "nodenext";
    run(process.execPath, [
      tsc,
      "--noEmit",
      "--strict",
      // Check the package's declarations, but not those of TypeScript itself or of Jest's dependencies.
      "--skipDefaultLibCheck",
      "--types",
      "node",
      "--lib",
      "es2022,dom",
      "--target",
      "es2022",
      "--module",
      module,
      "--moduleResolution",
      resolution,
      "types.ts",
    ]);
  }
});

test("Node exits when its last live query is closed", () => {
  writeFileSync(
    join(directory, "idle.mjs"),
    first().replace("await client.disconnect();", ""),
  );
  expect(run("timeout", ["60", process.execPath, "idle.mjs"]).trim()).toMatch(
    PRINTED,
  );
});

test("Jest with jsdom requires the package and runs its core", () => {
  mkdirSync(join(directory, "jest-app"));
  writeFileSync(
    join(directory, "jest-app/app.test.cjs"),
    `const { createClient } = require("kalam-link");
test("core", () => expect(createClient({ url: "${server.url}" }).transaction([["SELECT $2", [1]]]))
  .rejects.toMatchObject({ code: "INVALID_PARAMETER" }), 60_000);`,
  );
  const report = run("npx", [
    "jest",
    "--env=jsdom",
    "--roots=jest-app",
    "--json",
  ]);
  expect(JSON.parse(report).numPassedTests).toBe(1);
});

/** The features that depend on the globals that a test environment replaces. */
const ENVIRONMENT_TEST = `
test("signals, files and accounts", async () => {
  const root = createClient({ url: server.url, auth: Auth.basic("root", server.password) });
  const stop = new AbortController();
  const { signal } = stop;
  await root.query("CREATE USER TABLE files (id INT PRIMARY KEY, file FILE)", [], { signal });
  const file = await root.uploadFile("files", new File(["hello"], "a.txt"));
  await root.insert("files", { id: 1, file });
  expect(await (await root.downloadFile("files", file)).text()).toBe("hello");
  const aborted = root.query("SELECT 1", [], { signal });
  stop.abort("stopped");
  await expect(aborted).rejects.toBe("stopped");
  await new AccountSession({ url: server.url }).signUp("ada@example.com");
});`;

test.each(["jest", "vitest"])(
  "the notes template's test passes under %s, also with jsdom",
  (runner) => {
    const app = join(directory, `${runner}-notes`);
    const notes = join(repository, "cli/templates/notes");
    for (const name of ["migrations", "server.toml"])
      cpSync(join(notes, name), join(app, name), {
        recursive: true,
      });
    writeFileSync(join(app, "package.json"), "{}");
    const source = `${ESM}
    import { AccountSession } from "kalam-link/accounts";
    ${readFileSync(join(notes, "test/schema.test.ts"), "utf8")}${ENVIRONMENT_TEST}`;
    const { code } =
      runner === "jest"
        ? transformSync(source.replace('"vitest"', '"@jest/globals"'), {
            loader: "ts",
            format: "cjs",
          })
        : transformSync(source, { loader: "ts" });
    for (const environment of ["node", "jsdom"])
      writeFileSync(
        join(app, `${environment}.test.js`),
        `/** @${runner}-environment ${environment} */\n${code}`,
      );
    const args =
      runner === "jest"
        ? ["--json", "--runInBand"]
        : ["run", "--reporter=json", "--hookTimeout=60000"];
    const PATH = dirname(binary) + delimiter + process.env.PATH;
    execFileSync(
      join(directory, "node_modules/.bin", runner),
      [...args, "--testTimeout=60000", "--outputFile=report.json"],
      {
        cwd: app,
        encoding: "utf8",
        env: { ...process.env, PATH },
      },
    );
    const report = readFileSync(join(app, "report.json"), "utf8");
    expect(JSON.parse(report)).toMatchObject({
      numPassedTests: 4,
      success: true,
    });
  },
);

test("the installation page has the size of the package, to within a fifth", () => {
  const page = readFileSync(
    join(repository, "docs/getting-started/install.md"),
    "utf8",
  );
  const [, download, installed] =
    /`kalam-link` for npm \| (\S+) \| (\S+) \|/.exec(page) ?? [];
  const megabytes = (place: string, names: string[]) =>
    names
      .map((name) => statSync(join(place, name)))
      .reduce((sum, file) => sum + (file.isFile() ? file.size : 0), 0) / 1e6;
  const place = join(directory, "node_modules/kalam-link");
  const tarballs = readdirSync(directory).filter((name) =>
    name.endsWith(".tgz"),
  );
  for (const [stated, real] of [
    [download, megabytes(directory, tarballs)],
    [
      installed,
      megabytes(
        place,
        readdirSync(place, { recursive: true, encoding: "utf8" }),
      ),
    ],
  ] as const)
    expect(
      Math.abs(Number(stated) / real - 1),
      `${stated} MB instead of ${real}`,
    ).toBeLessThan(0.2);
});

test("the React entry point has the use client directive", () => {
  for (const name of ["react.js", "react.cjs"])
    expect(
      readFileSync(
        join(directory, "node_modules/kalam-link/dist", name),
        "utf8",
      ),
    ).toMatch(/^"use client";/);
});
