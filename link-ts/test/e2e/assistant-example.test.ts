// Runs docs/examples/assistant in Chromium, with each of its workers.
// @tier slow
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { homedir, tmpdir } from "node:os";
import { join } from "node:path";
import type { Browser, Page } from "playwright-core";
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { Auth, createClient, type Queries } from "../../dist/node.js";
import { checkAccessibility, fill, screenshot } from "../support/chat-page.js";
import { TestCluster } from "../support/cluster.js";
import { byForm, isLong } from "../support/form.js";
import { startMockModel } from "../support/mock-model.js";
import { launch, newProfile, Pages } from "../support/pages.js";
import { TestServer, until } from "../support/server.js";

vi.setConfig({ testTimeout: 600_000, hookTimeout: 600_000 });

const REPOSITORY = join(import.meta.dirname, "../../..");
const EXAMPLE = join(REPOSITORY, "docs/examples/assistant");
const PASSWORD = "Analytical-1843";
const WORKERS = {
  TypeScript: [process.execPath, "--import", "tsx", "worker.ts"],
  Python: [
    join(homedir(), ".cache/kalamdb/python/bin/python"),
    "-B",
    "worker.py",
  ],
} as const;
type Language = keyof typeof WORKERS;

const dist = mkdtempSync(join(tmpdir(), "kalam-assistant-"));
const pages = new Pages(dist);
let browser: Browser;

beforeAll(async () => {
  // A production build ignores the parameter `server`.
  const options = [
    "--outDir",
    dist,
    "--emptyOutDir",
    "--logLevel",
    "error",
    "--mode",
    "test",
  ];
  execFileSync("npm", ["run", "--silent", "build", "--", ...options], {
    cwd: EXAMPLE,
    stdio: "inherit",
  });
  [browser] = await Promise.all([launch(), pages.start()]);
});

afterAll(async () => {
  await browser?.close();
  await pages.stop();
  rmSync(dist, { recursive: true });
});

/** Starts the database, and signs `ada` in. In a cluster, the browser and the worker use different nodes. */
async function deploy(
  language: Language,
  isCluster: boolean,
  modelUrl: string,
) {
  const database = isCluster
    ? new TestCluster({ KALAMDB_CLUSTER_INITIAL_GROUPS: "2" })
    : new TestServer();
  onTestFinished(() => database.dispose());
  await database.start();
  const [server, other] =
    database instanceof TestCluster ? database.nodes : [database, database];
  server.shell("migrate", "up", "--dir", join(EXAMPLE, "migrations"));
  const root = createClient({
    url: server.url,
    namespace: "ai",
    auth: Auth.basic(server.user, server.password),
  });
  await root.query(
    `CREATE USER ada WITH PASSWORD '${PASSWORD}'; CREATE USER assistant WITH INTERNAL ROLE service`,
  );
  const key = await root.queryOne<{ api_key: string }>(
    "CREATE API KEY 'worker' FOR 'assistant'",
  );

  /** Starts the worker, and returns a function that kills it. */
  function startWorker() {
    const [program, ...args] = WORKERS[language];
    const env = {
      ...process.env,
      KALAM_URL: other.url,
      KALAM_TOKEN: key?.api_key,
      OPENAI_MODEL: "test",
      OPENAI_BASE_URL: modelUrl,
      OPENAI_API_KEY: "",
      PYTHONPATH: join(REPOSITORY, "link-core/python"),
    };
    const worker = spawn(program, args, {
      cwd: EXAMPLE,
      env,
      stdio: ["ignore", "ignore", "inherit"],
    });
    const exited = once(worker, "exit");
    const kill = async () => {
      worker.kill("SIGKILL");
      await exited;
    };
    onTestFinished(kill);
    return kill;
  }

  const profile = await newProfile(browser);
  async function openTab(): Promise<Page> {
    const page = await profile.newPage();
    page.on("dialog", (dialog) => dialog.accept());
    await page.goto(`${pages.url}/?server=${server.url}`);
    return page;
  }
  const page = await openTab();
  await page.getByLabel("Email or user name").fill("ada");
  await fill(page, "Password", PASSWORD);
  await page.getByText("100 credits").waitFor();
  const isIdle = () =>
    until(
      async () =>
        !!(await root.queryOne("SELECT 1 FROM system.topics WHERE lag = 0")),
      "no lag",
    );
  return { root, page, openTab, startWorker, isIdle };
}

async function ask(page: Page, question: string): Promise<void> {
  await fill(page, "Question", question);
  await page.locator(".question").getByText(question).waitFor();
}

const rowsOf = async (client: Queries, sql: string) =>
  (await client.query(sql)).rows();

const answers = (page: Page, text: string) =>
  page.locator(".answer").getByText(text, { exact: true }).waitFor();

const click = (page: Page, name: string) =>
  page.getByRole("button", { name, exact: true }).click();

const attach = (page: Page, text: string) =>
  page.getByLabel("Attach a text file").setInputFiles({
    name: "notes.txt",
    mimeType: "text/plain",
    buffer: Buffer.from(text),
  });

const CASES: [Language, string][] = [
  ["TypeScript", "one node"],
  ["Python", "a split cluster"],
  ["TypeScript", "a split cluster"],
  ["Python", "one node"],
];

test.each(CASES.slice(0, byForm(2, 4)))(
  "the %s worker on %s",
  async (language, deployment) => {
    const model = await startMockModel();
    const { root, page, openTab, startWorker, isIdle } = await deploy(
      language,
      deployment !== "one node",
      model.url,
    );
    const [ada, killWorker, tab] = [
      root.as("ada"),
      startWorker(),
      await openTab(),
    ];

    // Two conversations stream at once, and only one of them gets the attachment's best passages.
    await attach(
      page,
      `${"Nothing here. ".repeat(2_000)}The ferry leaves at nine.`,
    );
    await ask(page, "When does the ferry leave?");
    await ask(tab, "Tell me a story");
    const ferry = (await model.call("When does the ferry leave?")).send("At");
    const story = (await model.call("Tell me a story")).send("Once upon");
    await Promise.all([answers(page, "At"), answers(tab, "Once upon")]);
    expect(ferry.prompt[0]?.content).toContain("The ferry leaves at nine.");
    expect(story.prompt[0]?.content).not.toContain("ferry");
    ferry.send(" nine.").end();
    await answers(page, "At nine.");

    // Deleting a conversation ends its answer.
    await click(tab, "Delete");
    await story.closed;

    // Stop ends a model that has sent nothing. The history includes cold rows.
    await root.query("STORAGE FLUSH ALL");
    await ask(page, "Think hard");
    const silent = await model.call("Think hard");
    expect(silent.prompt.slice(1).map(({ content }) => content)).toEqual([
      "When does the ferry leave?",
      "At nine.",
      "Think hard",
    ]);
    await page.getByText("Thinking…").waitFor();
    await checkAccessibility(page);
    await screenshot(page, "assistant-thinking");
    await click(page, "Stop");
    await silent.closed;
    await page.getByText("Stopped.").waitFor();

    // After a crash, one answer is finished once, and the other's conversation stays deleted.
    await ask(page, "Count to three");
    await ask(tab, "Forget this");
    (await model.call("Count to three")).send("One, tw");
    await Promise.all([answers(page, "One, tw"), model.call("Forget this")]);
    await killWorker();
    await click(tab, "Delete");
    await until(
      async () =>
        !(await ada.queryOne(
          "SELECT 1 FROM turns WHERE question = 'Forget this'",
        )),
      "the delete",
    );
    startWorker();
    (await model.call("Count to three", 1)).send("One, two, three.").end();
    await answers(page, "One, two, three.");
    await isIdle();
    await page.getByText("95 credits").waitFor();

    // With a full quota, the question fails after one call, and an administrator can retry it.
    const usage = await ada.queryOne<{ used_bytes: bigint }>(
      "SELECT used_bytes FROM system.storage_usage",
    );
    await root.query(
      `ALTER USER ada SET QUOTA ${Number(usage?.used_bytes) + 2_000}`,
    );
    await ask(page, "Write a book");
    (await model.call("Write a book")).send("Long. ".repeat(10_000)).end();
    await page.getByText("The answer has failed").waitFor();
    await isIdle();
    expect(
      await rowsOf(
        root,
        "SELECT user_id, attempts FROM system.failed_messages",
      ),
    ).toEqual([{ user_id: "ada", attempts: 1n }]);
    await root.query(
      "ALTER USER ada SET QUOTA UNLIMITED; ALTER TOPIC questions RETRY FAILED FOR GROUP 'assistant'",
    );
    (await model.call("Write a book", 1)).send("The end.").end();
    await answers(page, "The end.");
    await isIdle();

    expect(
      await rowsOf(ada, "SELECT answer, status FROM turns ORDER BY position"),
    ).toEqual([
      { answer: "At nine.", status: "done" },
      { answer: "", status: "stopped" },
      { answer: "One, two, three.", status: "done" },
      { answer: "The end.", status: "done" },
    ]);
    expect(
      await ada.queryOne("SELECT credits::INT AS credits FROM balance"),
    ).toEqual({
      credits: 94,
    });
    expect(model.questions()).toHaveLength(8);
  },
);

test.runIf(isLong).each(["TypeScript", "Python"] as const)(
  "the %s worker with llama.cpp",
  async (language) => {
    const options = [
      "--host",
      "127.0.0.1",
      "--port",
      "0",
      "--temp",
      "0",
      "--predict",
      "40",
    ];
    const llama = spawn(
      join(REPOSITORY, "scripts/serve-test-model.sh"),
      options,
      { stdio: ["ignore", "ignore", "pipe"] },
    );
    onTestFinished(() => void llama.kill("SIGKILL"));
    const url = await new Promise<string>((resolve, reject) => {
      let output = "";
      llama.stderr.on("data", (chunk) => {
        output += chunk;
        const found = /server is listening on (\S+)\s/.exec(output);
        if (found) resolve(`${found[1]}/v1`);
      });
      llama.once("exit", () => reject(new Error(output)));
    });
    const { root, page, startWorker, isIdle } = await deploy(
      language,
      false,
      url,
    );
    startWorker();
    await ask(page, "What is the capital of France?");
    await page.locator(".answer").getByText("Paris").waitFor();
    await attach(page, "The name of our cat is Marmalade.");
    await ask(page, "What is the name of our cat?");
    await page.locator(".answer").getByText("Marmalade").waitFor();
    await isIdle();
    expect(
      await rowsOf(root.as("ada"), "SELECT DISTINCT status FROM turns"),
    ).toEqual([{ status: "done" }]);
  },
);
