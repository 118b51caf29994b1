// Runs the LangGraph guide with two users, each in a browser.
// @tier slow
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { blocksOf } from "../../../link-ts/test/support/doc-examples.js";
import {
  launch,
  open,
  serveBeside,
} from "../../../link-ts/test/support/pages.js";
import { until } from "../../../link-ts/test/support/server.js";
import { frameworksPython, useListener } from "./listener.js";

const GUIDE = "docs/guides/langgraph.md";
const WORKER_GUIDE = "docs/guides/agents.md";
const example = (name: string) =>
  readFileSync(
    join(import.meta.dirname, "../../../docs/examples/agent", name),
    "utf8",
  );
const TABLES = [
  "checkpoints",
  "checkpoint_blobs",
  "checkpoint_writes",
  "store",
];

const { server, url, connect, run } = useListener();

test("checkpoints and memories are private, and are erased with their user", {
  timeout: 600_000,
}, async () => {
  const [setup = "", agent = "", call = ""] = blocksOf(GUIDE, "python");
  const [createUser = "", erase = ""] = blocksOf(GUIDE, "sql");
  const [schema = ""] = blocksOf(WORKER_GUIDE, "sql");
  const root = connect();
  // Accounts cannot be created in the implicit transaction of the DDL.
  for (const part of schema.split("\n\n")) await root.query(part);
  const key = await root.query("CREATE API KEY 'worker' FOR 'runner'");
  expect(await run(frameworksPython, ["-c", setup])).toMatchObject({
    code: 0,
    stderr: "",
  });

  writeFileSync(join(server().folder, "agent.py"), agent);
  const worker = example("worker.py").replace(/async def model.*?\n\n/s, call);
  const env = {
    DATABASE_URL: url("runner"),
    KALAM_URL: server().url,
    KALAM_TOKEN: key.rows[0].api_key,
    PYTHONPATH: join(import.meta.dirname, "../../../link-core/python"),
  };
  void run(frameworksPython, ["-c", `import agent\n${worker}`], { env }).then(
    ({ stderr }) => process.stderr.write(stderr),
  );

  const browser = await launch();
  onTestFinished(() => browser.close());
  async function signUp(user: string) {
    await root.query(createUser.replace("grace", user));
    const html = example("index.html")
      .replace("grace", user)
      .replace("kalam-link", "/browser.js")
      .replace("http://localhost:8080", server().url);
    const dist = join(import.meta.dirname, "../../../link-ts/dist");
    const { page } = await open(
      browser,
      await serveBeside(server().url, dist, { "/index.html": html }),
    );
    let replyIndex = -1;
    return async (question: string) => {
      await page.fill("input", question);
      await page.press("input", "Enter");
      replyIndex += 2;
      return page.locator("li").nth(replyIndex).textContent();
    };
  }
  const grace = await signUp("grace");
  const alan = await signUp("alan");
  expect(await grace("Remember I like tea")).toBe(
    "Messages so far: 1. I remember: I like tea.",
  );
  expect(await alan("Hello")).toBe("Messages so far: 1. I remember: nothing.");

  const filesOfGrace = (): string[] => {
    try {
      return readdirSync(server().folder, {
        recursive: true,
        encoding: "utf8",
      }).filter((path) => /grace.*\.parquet$/.test(path));
    } catch (error) {
      // The server has removed a directory during the listing.
      if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
      return filesOfGrace();
    }
  };
  for (const table of TABLES)
    await root.query(`STORAGE FLUSH TABLE reports.${table}`);
  await until(
    () => filesOfGrace().length === TABLES.length,
    "the rows are cold",
  );
  expect(await grace("And now?")).toBe(
    "Messages so far: 3. I remember: I like tea.",
  );
  const asGrace = connect({ connectionString: url("grace:Compiler-1952") });
  for (const table of TABLES)
    await expect(
      asGrace.query(`DELETE FROM reports.${table}`),
    ).rejects.toMatchObject({ code: "42501" });

  await root.query(erase);
  await until(() => filesOfGrace().length === 0, "the files are deleted");
  expect(await alan("Remember Bletchley")).toBe(
    "Messages so far: 3. I remember: Bletchley.",
  );
  for (const table of TABLES) {
    const { rows } = await root.query(
      `SELECT DISTINCT _user FROM all_users('reports.${table}')`,
    );
    expect(rows).toEqual([{ _user: "alan" }]);
  }
});
