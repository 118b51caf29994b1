// Deploys cli/templates/assistant, and operates its page.
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { appendFileSync } from "node:fs";
import { homedir } from "node:os";
import { dirname, join } from "node:path";
import type { Page } from "playwright-core";
import { onTestFailed, onTestFinished } from "vitest";
import { Auth, createClient, type Queries } from "../../dist/node.js";
import { TestCluster } from "./cluster.js";
import { binary, TestServer, until } from "./server.js";

export const REPOSITORY = join(import.meta.dirname, "../../..");
export const EXAMPLE = join(REPOSITORY, "cli/templates/assistant");
export const PASSWORD = "Analytical-1843";
export const PYTHON = join(homedir(), ".cache/kalamdb/python/bin/python");
const WORKERS = {
  TypeScript: [process.execPath, join(EXAMPLE, "worker.ts")],
  Python: [PYTHON, "-B", join(EXAMPLE, "worker.py")],
} as const;
export type Language = keyof typeof WORKERS;

/** Starts the database, and sets it up as the Compose file does. In a cluster, the worker uses another node than `server`. */
export async function startBackend(
  language: Language,
  isCluster: boolean,
  modelUrl: string,
  embeddingModel = "",
  serverSettings: Record<string, string> = {},
) {
  const database = isCluster
    ? new TestCluster({
        ...serverSettings,
        KALAMDB_CLUSTER_INITIAL_GROUPS: "2",
      })
    : new TestServer(serverSettings);
  onTestFinished(() => database.dispose());
  await database.start();
  const [server, other] =
    database instanceof TestCluster ? database.nodes : [database, database];
  // The worker gets all its settings from this file.
  const settings = join(server.folder, ".env");
  execFileSync("sh", ["deploy/setup.sh", "migrations", settings], {
    cwd: EXAMPLE,
    stdio: "pipe",
    env: {
      PATH: `${dirname(binary)}:${process.env.PATH}`,
      HOME: server.folder,
      KALAM_URL: server.url,
      KALAM_USER: server.user,
      KALAM_PASSWORD: server.password,
    },
  });
  appendFileSync(
    settings,
    `KALAM_URL=${other.url}\nOPENAI_MODEL=test\nOPENAI_BASE_URL=${modelUrl}\nOPENAI_EMBEDDING_MODEL=${embeddingModel}\n`,
  );
  const root = createClient({
    url: server.url,
    namespace: "ai",
    auth: Auth.basic(server.user, server.password),
  });
  await root.query(`CREATE USER ada WITH PASSWORD '${PASSWORD}'`);

  /** Starts the worker, and returns a function that kills it. `variables` take precedence over its file. */
  function startWorker(variables: Record<string, string> = {}) {
    const [program, ...args] = WORKERS[language];
    const env = {
      ...variables,
      PYTHONPATH: join(REPOSITORY, "link-core/python"),
    };
    const worker = spawn(program, args, {
      cwd: server.folder,
      env,
      stdio: ["ignore", "ignore", "pipe"],
    });
    // The tests cause many errors on purpose.
    let log = "";
    worker.stderr.on("data", (chunk) => {
      log += chunk;
    });
    onTestFailed(() => console.error(log));
    const exited = once(worker, "exit");
    const kill = async () => {
      worker.kill("SIGKILL");
      await exited;
    };
    onTestFinished(kill);
    return kill;
  }

  const isIdle = () =>
    until(
      async () =>
        !!(await root.queryOne("SELECT 1 FROM system.topics WHERE lag = 0")),
      "no lag",
    );
  return { server, root, startWorker, isIdle };
}

export const rowsOf = async (client: Queries, sql: string) =>
  (await client.query(sql)).rows();

export async function attach(
  page: Page,
  name: string,
  text: string | Buffer,
  mimeType = "",
) {
  const [chooser] = await Promise.all([
    page.waitForEvent("filechooser"),
    page.getByLabel("Attach an image, a PDF or a text file").click(),
  ]);
  await chooser.setFiles({ name, mimeType, buffer: Buffer.from(text) });
  await page.getByLabel(`Remove ${name}`).waitFor();
}

/** Returns a PDF with one line of ASCII text. */
export function pdfOf(text: string): string {
  const content = `BT /F 12 Tf 20 700 Td (${text}) Tj ET`;
  let [file, table] = ["%PDF-1.4\n", "xref\n0 6\n0000000000 65535 f \n"];
  for (const [index, object] of [
    "<</Type/Catalog/Pages 2 0 R>>",
    "<</Type/Pages/Kids[3 0 R]/Count 1>>",
    "<</Type/Page/Parent 2 0 R/MediaBox[0 0 612 792]/Contents 4 0 R/Resources<</Font<</F 5 0 R>>>>>>",
    `<</Length ${content.length * 2 + 1}/Filter/ASCIIHexDecode>>\nstream\n${Buffer.from(content).toString("hex")}>\nendstream`,
    "<</Type/Font/Subtype/Type1/BaseFont/Helvetica>>",
  ].entries()) {
    table += `${String(file.length).padStart(10, "0")} 00000 n \n`;
    file += `${index + 1} 0 obj\n${object}\nendobj\n`;
  }
  return `${file}${table}trailer\n<</Size 6/Root 1 0 R>>\nstartxref\n${file.length}\n%%EOF`;
}
