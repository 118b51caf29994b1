// Starts cli/templates/chat with its server, its assistant and a browser.
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { createHash, X509Certificate } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Browser, Page } from "playwright-core";
import { expect, onTestFinished } from "vitest";
import { Auth, createClient } from "../../dist/node.js";
import { launch, Pages } from "./pages.js";
import { TestServer } from "./server.js";

export const example = join(import.meta.dirname, "../../../cli/templates/chat");
const link = join(import.meta.dirname, "../../dist/browser.js");
export const dist = mkdtempSync(join(tmpdir(), "kalam-chat-"));
export const people = {
  anna: "Wonderland-1865",
  ben: "Builder-1999",
  cleo: "Alexandria-0069",
};

export const tls = {
  cert: join(dist, "server.crt"),
  key: join(dist, "server.key"),
};

export let server: TestServer;
export let pages: Pages;
export let browser: Browser;
let assistant: ChildProcess;

/** A lifetime short enough for tokens to expire several times during a test. */
export const TOKEN_SECONDS = 6;

export function setUp(target: TestServer, ...options: string[]): void {
  const migrations = join(example, "migrations");
  target.shell("migrate", "up", "--dir", migrations, ...options);
  target.shell("-f", join(example, "seed.sql"), ...options);
}

export async function startChat(): Promise<void> {
  server = await TestServer.start({
    KALAMDB_JWT_ACCESS_SECONDS: String(TOKEN_SECONDS),
  });
  setUp(server);
  const options = ["--outDir", dist, "--emptyOutDir", "--logLevel", "error"];
  // A production build ignores the parameter `server`.
  options.push("--mode", "test");
  execFileSync("npm", ["run", "--silent", "build", "--", ...options], {
    cwd: example,
    stdio: "inherit",
  });
  pages = new Pages(dist, { "/link.js": readFileSync(link, "utf8") });
  await pages.start();
  browser = await launch(
    `--ignore-certificate-errors-spki-list=${createCertificate()}`,
  );
  startAssistant();
}

/** Creates a self-signed certificate, and returns the hash of its key, with which Chromium trusts only that key. */
function createCertificate(): string {
  const request =
    "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=chat -addext subjectAltName=IP:127.0.0.1";
  execFileSync(
    "openssl",
    [...request.split(" "), "-keyout", tls.key, "-out", tls.cert],
    { stdio: "pipe" },
  );
  const { publicKey } = new X509Certificate(readFileSync(tls.cert));
  return createHash("sha256")
    .update(publicKey.export({ type: "spki", format: "der" }))
    .digest("base64");
}

export function startAssistant(): void {
  assistant = spawn(
    process.execPath,
    [join(example, "assistant.mjs"), server.url],
    { stdio: "inherit" },
  );
}

/** Resolves to the process's exit code. */
export function stopAssistant(signal: NodeJS.Signals): Promise<number | null> {
  const exited = new Promise<number | null>((resolve) =>
    assistant.once("exit", resolve),
  );
  assistant.kill(signal);
  return exited;
}

export async function stopChat(): Promise<void> {
  assistant?.kill("SIGKILL");
  await browser?.close();
  await pages?.stop();
  await server?.dispose();
  rmSync(dist, { recursive: true, force: true });
}

export async function signIn(
  user: keyof typeof people,
  url = server.url,
  watch: (page: Page) => void = () => {},
  site = pages,
): Promise<Page> {
  const context = await browser.newContext({
    viewport: { width: 1100, height: 640 },
  });
  onTestFinished(() => context.close());
  context.setDefaultTimeout(90_000);
  const page = await context.newPage();
  const errors: Error[] = [];
  page.on("pageerror", (error) => errors.push(error));
  onTestFinished(() => expect(errors).toEqual([]));
  watch(page);
  await page.goto(`${site.url}/?server=${encodeURIComponent(url)}`);
  await page.fill("input[name=user]", user);
  await page.fill("input[name=password]", people[user]);
  await page.click("button[type=submit]");
  await page.waitForSelector(".status[data-status=live]");
  return page;
}

/** Creates a client for the user, outside the page. */
export function clientOf(
  user: keyof typeof people,
  url: string | string[] = server.url,
) {
  const auth = Auth.basic(user, people[user]);
  return createClient({ url, auth, namespace: "chat_app" });
}
