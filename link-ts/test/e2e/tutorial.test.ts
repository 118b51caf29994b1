// Builds the AI chat of docs/getting-started/first-project.md from the page's code blocks, and uses it in Chromium.
// @tier slow
import { existsSync, mkdirSync, readFileSync, symlinkSync } from "node:fs";
import { dirname, join } from "node:path";
import type { Browser, Page } from "playwright-core";
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { fill } from "../support/chat-page.js";
import { blocksOf } from "../support/doc-examples.js";
import { isLong } from "../support/form.js";
import { startMockModel } from "../support/mock-model.js";
import { launch } from "../support/pages.js";
import { Project } from "../support/project.js";

// The long form installs npm packages.
vi.setConfig({ testTimeout: 600_000 });

const REPOSITORY = join(import.meta.dirname, "../../..");
const PAGE = readFileSync(
  join(REPOSITORY, "docs/getting-started/first-project.md"),
  "utf8",
);
/** Where the workspace has installed the template's packages and the AI SDK. */
const PACKAGES = ["cli/templates/notes/node_modules", "node_modules"];
const WAIT = { timeout: 90_000 };

let browser: Browser;

beforeAll(async () => {
  browser = await launch();
});

afterAll(() => browser?.close());

/** The page's code blocks, which a test must use up in their order. */
class Tutorial {
  readonly blocks = [...PAGE.matchAll(/^```(\w+)\n(.*?)^```$/gms)];
  readonly project: Project;

  /** Runs the first block, which creates the project and starts it. */
  static async start(): Promise<Tutorial> {
    const tutorial = new Tutorial();
    const { dependencies, devDependencies } = JSON.parse(
      tutorial.project.read("package.json"),
    );
    if (!isLong)
      for (const name of Object.keys({ ...dependencies, ...devDependencies }))
        tutorial.#link(name);
    await tutorial.#dev();
    return tutorial;
  }

  private constructor() {
    const commands = /^npx file:\S+kalamdb\.tgz init (\w+)\nnpx kalam dev$/;
    const template = this.next("sh").replace(commands, "$1");
    this.project = new Project({}, template);
  }

  next(...languages: string[]): string {
    const [, language, text = ""] = this.blocks.shift() ?? [];
    expect(languages).toContain(language);
    return text.trimEnd();
  }

  /** Runs the next block's commands, and returns the output of the last one. */
  async run(): Promise<string> {
    let output = "";
    for (const line of this.next("sh").split("\n")) {
      if (line === "npx kalam dev") {
        expect(await this.project.stop()).toBe(0);
        await this.#dev();
      } else if (line.startsWith("npm install ") && !isLong) {
        for (const spec of line.split(" ").slice(2))
          this.#link(...(spec.split(/(?!^)@/) as [string, string?]));
      } else {
        output = this.project.run("sh", "-c", line.replace(/^npx /, ""));
      }
    }
    return output;
  }

  /** Saves the next block in the file that its first line names. */
  save(): { path: string; text: string } {
    const text = `${this.next("tsx", "ts", "pgsql", "ini")}\n`;
    const path = text.replace(/^\S+ (\S+)\n.*/s, "$1");
    this.project.write(path, text);
    return { path, text };
  }

  /** Waits until `kalam dev` has printed the next block. */
  async prints(): Promise<void> {
    const escaped = this.next("text").replace(/[.*+?^$()[\]{}|\\]/g, "\\$&");
    await this.project.prints(new RegExp(escaped));
  }

  /** Keeps the server's port across restarts, because the browser stores its session per server. */
  async #dev(): Promise<void> {
    const { port } = new URL(this.project.url);
    const ports = ["--app-port", port, "--server-port", String(+port - 5_000)];
    this.project.spawn("kalam", "dev", ...ports);
    await this.project.prints(/Local:/);
  }

  /** Replaces an installation by a link to the workspace's copy of the package, which must have that major version. */
  #link(name: string, major?: string): void {
    const modules = join(this.project.directory, "node_modules");
    const source = PACKAGES.map((path) => join(REPOSITORY, path, name)).find(
      existsSync,
    );
    if (!source) throw new Error(`the workspace has no package ${name}`);
    const { version, bin = {} } = JSON.parse(
      readFileSync(join(source, "package.json"), "utf8"),
    );
    if (major) expect(version.split(".")[0], name).toBe(major);
    const programs = typeof bin === "string" ? { [name]: bin } : bin;
    const links = Object.entries<string>(programs).map(
      ([program, path]) => [`.bin/${program}`, join(source, path)] as const,
    );
    for (const [path, target] of [[name, source] as const, ...links]) {
      mkdirSync(dirname(join(modules, path)), { recursive: true });
      symlinkSync(target, join(modules, path));
    }
  }
}

async function signUp(project: Project, email: string): Promise<Page> {
  const context = await browser.newContext();
  context.setDefaultTimeout(WAIT.timeout);
  const errors: string[] = [];
  context.on("weberror", (error) => errors.push(error.error().message));
  // When a hot update imports a new package, Vite runs it with a second copy of React, and then reloads the page.
  onTestFinished(() =>
    expect(errors.filter((text) => !text.includes("'useRef'"))).toEqual([]),
  );
  const page = await context.newPage();
  await page.goto(project.url);
  await page.getByRole("button", { name: "Sign up" }).click();
  await fill(page, "Email", email);
  await page.goto(
    await project.prints(new RegExp(`Mail to ${email}.*?(http\\S+)\n`, "s")),
  );
  await fill(page, "Choose a password", "Analytical-1843");
  await page.getByRole("button", { name: "Sign out" }).waitFor();
  return page;
}

const messages = (page: Page) => page.locator("article").allTextContents();
const titles = (page: Page) => page.locator("li a").allTextContents();
const stop = (page: Page) => page.getByRole("button", { name: "Stop" });
const shows = (page: Page, text: string) => page.getByText(text).waitFor();

test("the tutorial builds a chat with history, resume and Stop", async () => {
  const model = await startMockModel();
  vi.stubEnv("OPENAI_BASE_URL", model.url);
  vi.stubEnv("OPENAI_API_KEY", undefined);

  // Create the app
  const tutorial = await Tutorial.start();
  const { project } = tutorial;
  expect(tutorial.next("text")).toBe("Web app:  http://127.0.0.1:5173/");
  const ada = await signUp(project, "ada@example.com");
  await ada.getByLabel("New note").waitFor();

  // Add the chat's tables
  await tutorial.run();
  await tutorial.prints();

  // Show the chat
  await tutorial.run();
  tutorial.save();
  tutorial.save();
  await ada.waitForEvent("load");
  await fill(ada, "Question", "Hello");
  const stored = "SELECT status FROM all_users('ai.messages')";
  await expect
    .poll(() => project.kalam("-c", stored), WAIT)
    .toContain("waiting");
  await ada.reload();
  await shows(ada, "You: Hello");

  // Answer the questions
  const echoWorker = tutorial.save();
  await tutorial.run();
  await tutorial.run();
  for (const line of tutorial.next("text").split("\n")) await shows(ada, line);

  // Reload and stop an answer
  await ada.reload();
  const numbers = Array.from({ length: 40 }, (_, index) => index + 1).join(" ");
  const history = ["You: Hello", `AI: You said "Hello". ${numbers}`];
  await expect.poll(() => messages(ada), WAIT).toEqual(history);
  const tab = await ada.context().newPage();
  await tab.goto(project.url);
  await fill(tab, "Question", "Again");
  await shows(ada, 'You said "Again". 1');
  await stop(ada).click();
  for (const page of [ada, tab]) await stop(page).waitFor({ state: "hidden" });
  const stopped = await messages(ada);
  expect(stopped).toHaveLength(4);
  expect(stopped[3]).not.toContain("40");
  await expect.poll(() => messages(tab), WAIT).toEqual(stopped);
  const bob = await signUp(project, "bob@example.com");
  await fill(bob, "Question", "Anyone there?");
  await shows(bob, 'You said "Anyone there?".');
  expect(await messages(bob)).toHaveLength(2);
  await stop(bob).click();
  await bob.close();

  // Add a column
  const migration = await tutorial.run();
  expect(migration).toMatch(/^migrations\/\d{14}_pins\.sql$/);
  project.write(migration, tutorial.next("pgsql"));
  await tutorial.prints();

  // List the conversations
  const app = tutorial.save();
  await ada.getByRole("link", { name: "New chat" }).click();
  await ada.waitForURL(/chat=/);
  await fill(ada, "Question", "Travel");
  await expect.poll(() => titles(tab), WAIT).toEqual(["Travel", "Hello"]);
  await shows(ada, 'You said "Travel".');
  await stop(ada).click();
  await ada.locator("li:has-text('Hello') button").click();
  await expect.poll(() => titles(tab), WAIT).toEqual(["Hello", "Travel"]);
  await tab.close();
  await ada.getByRole("link", { name: "Hello" }).click();
  await ada.waitForURL(/chat=first/);
  await expect.poll(() => messages(ada), WAIT).toEqual(stopped);
  project.write(app.path, app.text.replace("BY is_pinned", "BY is_pined"));
  await tutorial.prints();
  project.write(app.path, app.text);

  // Use a real model
  await tutorial.run();
  tutorial.save();
  tutorial.save();
  // Vite also restarts when .env changes.
  await Promise.all([tutorial.prints(), ada.waitForEvent("load")]);
  await fill(ada, "Question", "Where to?");
  const call = await model.call("Where to?");
  expect(call.prompt).toHaveLength(5);
  call.send("To the");
  await shows(ada, "AI: To the");
  // Unlike the echo, this answer is certain to be unfinished after the reload.
  await ada.reload();
  await shows(ada, "AI: To the");
  call.send(" sea");
  await shows(ada, "AI: To the sea");
  await stop(ada).click();
  await call.closed;
  expect(tutorial.blocks).toEqual([]);

  // The README's components replace those of the tutorial.
  const [chat = "", list = ""] = blocksOf("README.md", "tsx");
  project.write("src/chat.tsx", chat);
  project.write("src/list.tsx", list);
  project.write(
    app.path,
    `import { Conversations } from "./list";\n${app.text.split("\nfunction Conversations")[0]?.replace(/^.*kalam-link.*$/m, "")}`,
  );
  await shows(ada, "Hello: 6 messages");
  await ada.reload();
  await shows(ada, "To the sea");
  await fill(ada, "Question", "And then?");
  const last = await model.call("And then?");
  last.send("Home");
  await shows(ada, "Hello: 8 messages");
  const device = await ada.context().newPage();
  await device.goto(project.url);
  await shows(device, "Home");
  await stop(device).click();
  await last.closed;
  await device.close();

  await ada.close();
  await project.stop();
  project.write("echo-worker.ts", echoWorker.text);
  // tsc prints its errors to standard output, which a failed command's error lacks.
  project.run("sh", "-c", "npm run build >&2");
});
