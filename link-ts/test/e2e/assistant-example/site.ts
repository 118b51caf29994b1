// Builds and serves the example for the tests of this directory, and operates its page.
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Browser, Page } from "playwright-core";
import { afterAll, beforeAll, expect, vi } from "vitest";
import {
  EXAMPLE,
  type Language,
  PASSWORD,
  startBackend,
} from "../../support/assistant.js";
import {
  checkAccessibility,
  fill,
  screenshot,
} from "../../support/chat-page.js";
import { launch, newProfile, Pages } from "../../support/pages.js";

vi.setConfig({ testTimeout: 600_000, hookTimeout: 600_000 });

export const dist = mkdtempSync(join(tmpdir(), "kalam-assistant-"));
export const pages = new Pages(dist);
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
  // The page must work under the policy that it is deployed with. Only the server's origin differs.
  const [, policy] = /Content-Security-Policy "(.*)"/.exec(
    readFileSync(join(EXAMPLE, "deploy/Caddyfile"), "utf8"),
  ) as string[];
  const index = join(dist, "index.html");
  writeFileSync(
    index,
    readFileSync(index, "utf8").replace(
      "<head>",
      `<head><meta http-equiv="Content-Security-Policy" content="${policy?.replace("img-src", "img-src http://127.0.0.1:*")}; connect-src *">`,
    ),
  );
  [browser] = await Promise.all([launch(), pages.start()]);
});

afterAll(async () => {
  await browser?.close();
  await pages.stop();
  rmSync(dist, { recursive: true });
});

/** Starts the database, and signs `ada` in. */
export async function deploy(
  language: Language,
  isCluster: boolean,
  modelUrl: string,
  site = pages,
  serverSettings: Record<string, string> = {},
) {
  const backend = await startBackend(
    language,
    isCluster,
    modelUrl,
    "",
    serverSettings,
  );
  const profile = await newProfile(browser);
  async function openTab(): Promise<Page> {
    const page = await profile.newPage();
    page.on("dialog", (dialog) => dialog.accept());
    await page.goto(`${site.url}/?server=${backend.server.url}`);
    return page;
  }
  const page = await openTab();
  await page.getByLabel("Email or user name").fill("ada");
  await fill(page, "Password", PASSWORD);
  await page.getByText("100 credits").waitFor();
  return { ...backend, page, openTab };
}

export async function ask(page: Page, question: string): Promise<void> {
  await fill(page, "Question", question);
  await page.locator(".question").getByText(question).waitFor();
}

export const answers = (page: Page, text: string) =>
  page.locator(".answer").getByText(text, { exact: true }).waitFor();

export const click = (page: Page, name: string) =>
  page.getByRole("button", { name, exact: true }).click();

/** Checks that the page is accessible, and that the conversation fills a phone. */
export async function inspect(page: Page, name: string): Promise<void> {
  for (const width of [375, 1440]) {
    await page.setViewportSize({ width, height: 812 });
    await checkAccessibility(page);
    expect(
      await page
        .locator(".thread")
        .evaluate((thread) => [
          thread.clientHeight > 700,
          thread.scrollWidth - thread.clientWidth,
          document.documentElement.scrollWidth,
        ]),
    ).toEqual([true, 0, width]);
    for (const colorScheme of ["dark", "light"] as const) {
      await page.emulateMedia({ colorScheme });
      await screenshot(page, `assistant-${name}-${width}-${colorScheme}`);
    }
  }
}
