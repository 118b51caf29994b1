// Creates and runs each template of docs/tools/projects.md, in an empty directory outside the repository.
// @tier slow
import {
  existsSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Browser, Page } from "playwright-core";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { attach, PYTHON } from "../support/assistant.js";
import {
  checkAccessibility,
  createRoom,
  fill,
  lines,
  say,
  screenshot,
  shows,
} from "../support/chat-page.js";
import { byForm, isLong } from "../support/form.js";
import { launch, newProfile } from "../support/pages.js";
import { Project } from "../support/project.js";
import { until } from "../support/server.js";

// Each test installs npm packages.
vi.setConfig({ testTimeout: 600_000 });

const PASSWORD = "Analytical-1843";

let browser: Browser;

beforeAll(async () => {
  browser = await launch();
});

afterAll(() => browser?.close());

/** Creates and starts a project, whose types must match its migrations and its SQL. */
async function start(...template: string[]): Promise<Project> {
  const project = new Project({}, ...template);
  expect(project.read("README.md")).toContain("kalam dev");
  expect(project.read("AGENTS.md")).toContain("## Table types");
  expect(project.read(".gitignore").split("\n")).toContain(".env");
  const { types, statements } = JSON.parse(project.read("package.json")).kalam;
  const read = () =>
    [...Object.values(types), statements ?? []]
      .flat()
      .map((path) => project.read(path));
  const generated = read();
  await project.start();
  expect(read()).toEqual(generated);
  return project;
}

async function open(project: Project, route = ""): Promise<Page> {
  const page = await (await newProfile(browser)).newPage();
  await page.goto(project.url + route);
  return page;
}

const click = (page: Page, name: string) =>
  page.getByRole("button", { name }).click();

/** Signs up. With a route, the user starts there, and the mailed link opens in a new tab. */
async function signUp(
  project: Project,
  email: string,
  route = "",
): Promise<Page> {
  const first = await open(project, route);
  await click(first, "Sign up");
  await fill(first, "Email", email);
  await first.getByText("Check your mail").waitFor();
  const page = route ? await first.context().newPage() : first;
  if (route) await first.close();
  await page.goto(
    await project.prints(new RegExp(`Mail to ${email}.*?(http\\S+)\n`, "s")),
  );
  await fill(page, "Choose a password", PASSWORD);
  await page.getByRole("button", { name: "Sign out" }).waitFor();
  return page;
}

/** Checks the page's accessibility, and that it fits on a phone. */
async function inspect(page: Page, name: string): Promise<void> {
  await checkAccessibility(page);
  for (const width of [390, 1366]) {
    await page.setViewportSize({ width, height: 768 });
    await screenshot(page, `project-${name}-${width}`);
    expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(
      width,
    );
  }
}

const rootPassword = (project: Project) =>
  readFileSync(
    join(project.read(".kalam/data-dir"), "root-credential"),
    "utf8",
  ).trim();

test("two browsers sign up and chat", async () => {
  const project = await start();
  const ada = await signUp(project, "ada@example.com");
  await createRoom(ada, "travel");
  await fill(ada, "Email or user", "Bob@example.com");
  await say(ada, "Mountains or the sea?");
  const bob = await signUp(project, "bob@example.com");
  await bob.getByText("ada@example.com invited you").waitFor();
  await click(bob, "Accept");
  await shows(bob, 1);
  await say(bob, "The sea.");
  for (const page of [ada, bob]) {
    await shows(page, 2);
    expect(await lines(page)).toEqual(["Mountains or the sea?", "The sea."]);
    await page.getByText("Here: ada, assistant, bob").waitFor();
  }
  await say(bob, "@assistant mountains");
  await ada.getByText("“Mountains or the sea?”").waitFor();
  await inspect(ada, "chat");
});

/** Saves a file with mistakes. `kalam dev` reports the invalid SQL, and tsc all of them. */
async function findsMistakes(project: Project): Promise<void> {
  project.write(
    "src/mistakes.ts",
    `import { useKalam, useLiveQuery } from "kalam-link/react";
    useLiveQuery("SELECT bdy FROM app.notes");
    useKalam().query("DELETE FROM app.notes WHERE tag = $1", [1]);
    useKalam().live("SELECT id FROM app.notes").rows[0]?.body;
    useKalam().transaction([["DELETE FROM app.notes WHERE tag = $1", []]]);`,
  );
  await project.prints(/src\/mistakes\.ts:2: column not found: `bdy`/);
  let output = "";
  try {
    project.run("npm", "run", "build");
  } catch (error) {
    output = (error as { stdout: string }).stdout;
  }
  expect(output.match(/^\S+\(\d+/gm)).toEqual(
    [2, 3, 4, 5].map((line) => `src/mistakes.ts(${line}`),
  );
  rmSync(join(project.directory, "src/mistakes.ts"));
  await until(
    () => !project.read("src/statements.d.ts").includes("bdy"),
    "the types of the deleted file are removed",
  );
}

test("saved migrations and SQL are checked, and a user exports and deletes their notes", async () => {
  const project = await start("notes");
  const file = join(project.directory, project.kalam("migrate", "new", "tags"));
  await project.prints(/Generated the types/);
  writeFileSync(file, "ALTER TABLE app.nots ADD COLUMN tag TEXT;");
  await project.prints(/Save a correction/);
  writeFileSync(file, "ALTER TABLE app.notes ADD COLUMN tag TEXT;");
  await project.prints(/Generated the types/);
  expect(project.read("src/schema.ts")).toContain("tag: string | null");
  project.run("npm", "run", "build");
  expect(project.run("npm", "test")).toMatch(/Tests +1 passed/);
  await findsMistakes(project);

  const page = await signUp(project, "ada@example.com");
  await fill(page, "New note", "Renew the passport");
  await page.getByText("Renew the passport").waitFor();
  await page.getByText("Your account").click();
  const [download] = await Promise.all([
    page.waitForEvent("download"),
    click(page, "Export my data"),
  ]);
  expect(readFileSync(await download.path(), "latin1")).toContain("app/notes/");
  await inspect(page, "notes");
  await fill(page, "Password", PASSWORD);
  await page.getByRole("button", { name: "Sign up" }).waitFor();
  await inspect(page, "sign-in");
  await page.close();

  project.kalam(
    "-c",
    project.read("AGENTS.md").split(/```(?:sql)?/)[1] as string,
  );
  project.kalam("-c", "INSERT INTO app.notes (body) VALUES ('kept')");
  expect(() => project.kalam("dev", "--reset")).toThrow("already running");
  const backups = `\n[backup]\ndirectory = "${project.directory}/backups"\n`;
  project.write("server.toml", project.read("server.toml") + backups);
  for (const args of [[], ["--reset"]]) {
    expect(await project.stop()).toBe(0);
    // Earlier versions kept the database in the project.
    project.run("mv", project.read(".kalam/data-dir"), ".kalam/data");
    await project.start(...args);
    const notes = project.kalam("-c", "SELECT body FROM app.notes");
    expect(notes.includes("kept")).toBe(args.length === 0);
    const setting =
      "SELECT name, value FROM system.settings WHERE name = 'backup.directory'";
    expect(project.kalam("-c", setting)).toContain("backup.directory");
    expect(project.kalam("-c", setting)).not.toContain("/backups");
  }
});

test("two browsers share a document through an invitation link", async () => {
  const project = await start("editor");
  const ada = await signUp(project, "ada@example.com");
  await fill(ada, "New document", "Poem");
  await click(ada, "Invite");
  const bob = await signUp(project, "bob@example.com");
  await bob.goto(await ada.getByLabel("Invitation link").inputValue());
  await click(bob, "Accept the invitation");
  await bob.locator(".cm-content").fill("The sea is calm");
  await ada.waitForSelector(".cm-content:has-text('The sea is calm')");
  await ada.waitForSelector(".cm-ySelectionInfo:text-is('bob@example.com')");
  await inspect(ada, "editor");
});

test("the dashboard charts each device live, and shows an alert", async () => {
  const project = await start("sensors");
  project.run("npm", "run", "build");
  const page = await open(project);
  await page.getByLabel("Email or user name").fill("root");
  await fill(page, "Password", rootPassword(project));
  await page.waitForSelector("figcaption :text-is('root')");
  for (const [device, temperature] of [
    ["cellar", "11 + sin(value / 4.0)"],
    ["kitchen", "20 + 15 * exp(-value / 12.0)"],
  ])
    project.kalam(
      "-c",
      `CREATE USER '${device}' WITH INTERNAL ROLE user;
      EXECUTE AS USER '${device}' (INSERT INTO iot.sensor_data (measured_at, temperature)
        SELECT to_timestamp(${Math.floor(Date.now() / 1_000)} - value), ${temperature} FROM generate_series(0, 49))`,
    );
  await page.waitForFunction(
    () =>
      [...document.querySelectorAll("polyline")].filter(
        ({ points }) => points.length === 50,
      ).length >= 2,
  );
  await page.waitForSelector("tr:has-text('kitchen') td:text-is('50')");
  const alert = page.getByText("kitchen has reached 35.0 °C");
  await alert.waitFor();
  await inspect(page, "sensors");
  await click(page, "Dismiss");
  await alert.waitFor({ state: "detached" });
});

const ECHO = "[Echo model: set MODEL for real answers.]";

/** The assistant's npm packages, which the short form installs only once. */
const packages = join(tmpdir(), `kalam-packages-${crypto.randomUUID()}`);
afterAll(() => rmSync(packages, { recursive: true, force: true }));

test("the assistant answers offline questions, shares a conversation, and erases it with the account", async () => {
  const project = await start("assistant");
  const ada = await signUp(project, "ada@example.com");
  const buffer = Buffer.from("The ferry leaves at nine.");
  await attach(ada, "ferry.txt", String(buffer));
  await fill(ada, "Question", "When is the ferry?");
  await ada.getByText(`${ECHO} When is the ferry?`).waitFor();
  await ada.context().setOffline(true);
  await fill(ada, "Question", "And the bus?");
  await ada.getByText("Sending…").waitFor();
  await ada.context().setOffline(false);
  await ada.getByText(`${ECHO} And the bus?`).waitFor();
  await ada.getByText("98 credits").waitFor();

  await click(ada, "Share");
  const link = await ada
    .getByRole("link", { name: "Link to the shared copy" })
    .getAttribute("href");
  await inspect(ada, "assistant");
  const bob = await signUp(project, "bob@example.com", String(link));
  const [download] = await Promise.all([
    bob.waitForEvent("download"),
    click(bob, "ferry.txt"),
  ]);
  expect(readFileSync(await download.path())).toEqual(buffer);
  await inspect(bob, "assistant-shared");

  await ada.getByText("Your account").click();
  await fill(ada, "Password", PASSWORD);
  await bob.getByText("This conversation is not shared.").waitFor();
  await Promise.all([ada.close(), bob.close()]);
  await project.stop();
  renameSync(join(project.directory, "node_modules"), packages);
});

test("`--python` runs the Python worker with the client of this build", async () => {
  const project = new Project({}, "assistant", "--python");
  expect(project.read("requirements.txt")).not.toContain("kalam-link");
  expect(project.read("docker-compose.yml")).toContain("target: python-worker");
  expect(existsSync(join(project.directory, "worker"))).toBe(false);
  if (!isLong) {
    if (existsSync(packages))
      renameSync(packages, join(project.directory, "node_modules"));
    // Without a registry, only the client of this build can satisfy the requirement.
    project.write("requirements.txt", "--no-index\nkalam-link\n");
    // The tests' own environment has the other packages, which saves their installation.
    const site = project.run(
      PYTHON,
      "-c",
      "import site; print(site.getsitepackages()[0])",
    );
    project.write(
      "worker.py",
      `import site; site.addsitedir("${site}")\n${project.read("worker.py")}`,
    );
  }
  await project.start();
  project.run(".kalam/venv/bin/python", "-c", "import kalam_link");
  const ada = await signUp(project, "ada@example.com");
  await fill(ada, "Question", "Anyone there?");
  await ada.getByText(`${ECHO} Anyone there?`).waitFor();
});

/** A page's script, which signs in and shows the answer to one question. */
const ASK = `
  await session.signIn("ada", "${PASSWORD}");
  const client = connect("ada");
  const [conversation_id, id] = [crypto.randomUUID(), crypto.randomUUID()];
  await client.insert("ai.conversations", { id: conversation_id, title: "" });
  await client.insert("ai.messages", { conversation_id, id: "question", role: "user", parts: '[{"type": "text", "text": "Hello"}]', text: "Hello" });
  await client.insert("ai.messages", { conversation_id, id, role: "assistant", parts: "[]", status: "waiting" });
  for await (const [answer] of client.live("SELECT text FROM ai.messages WHERE id = $1", [id])) document.title = answer.text;`;

const APPS = {
  Vite: {
    "package.json": JSON.stringify({
      scripts: { dev: "vite" },
      devDependencies: { vite: "8.3.8" },
    }),
    "index.html": '<script type="module" src="/src/main.js"></script>',
    "src/main.js": `import { connect, session } from "./kalam"; ${ASK}`,
  },
  "Next.js": {
    "package.json": JSON.stringify({
      scripts: { dev: "next dev" },
      dependencies: { next: "16", react: "19", "react-dom": "19" },
      devDependencies: {
        typescript: "5.9.3",
        "@types/node": "26",
        "@types/react": "19",
      },
    }),
    "pages/index.jsx": `import { useEffect } from "react"; import { connect, session } from "../lib/kalam";
      export default function Page() { useEffect(() => void (async () => { ${ASK} })(), []); return null; }`,
  },
};

test.each(Object.entries(APPS).slice(0, byForm(1, 2)))(
  "an existing %s app gets the migrations, the worker and a client",
  async (_, files) => {
    const project = new Project(files, "assistant");
    expect(() => project.kalam("init", "assistant")).toThrow("it already has");
    await project.start();
    const { statements } = JSON.parse(project.read("package.json")).kalam;
    expect(project.read(statements)).toContain('from "./kalam-schema.js"');
    project.kalam("-c", `CREATE USER ada WITH PASSWORD '${PASSWORD}'`);
    const page = await open(project);
    await page.waitForFunction(
      (title) => document.title === title,
      `${ECHO} Hello`,
    );
    const served = await fetch(`${project.url}.kalam/data/root-credential`);
    expect(await served.text()).not.toContain(rootPassword(project));
  },
);
