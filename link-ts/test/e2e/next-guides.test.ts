// Follows docs/guides/ai-sdk.md and the sign-in recipes of docs/guides/users.md in Next.js apps, with `kalam dev`.
// @tier slow
import { readdirSync } from "node:fs";
import { join, relative } from "node:path";
import type { Page } from "playwright-core";
import { expect, onTestFinished, test, vi } from "vitest";
import { blocksOf } from "../support/doc-examples.js";
import { isLong } from "../support/form.js";
import { startMockGitHub } from "../support/mock-github.js";
import { createNextApp, filesOf } from "../support/next-app.js";
import { launch, newProfile } from "../support/pages.js";
import { Project } from "../support/project.js";

// The long tests install npm packages.
vi.setConfig({ testTimeout: 900_000 });

const GUIDE = "docs/guides/ai-sdk.md";
const RECIPES = filesOf("docs/guides/users.md");
const MARKUP = `return <>
  <output>{messages.flatMap(({ parts }) => parts.map((part) => part.type === "text" && part.text))}</output>
  <button onClick={() => sendMessage({ text: "Count:" })}>Send</button>
  <button onClick={stop}>Stop</button>
</>;`;

test.each(["", "src/"])(
  "`kalam init ai-sdk` adds only the guide's files to %sapp",
  (root) => {
    const manifest = { dependencies: { next: "16" } };
    const own = {
      "package.json": JSON.stringify(manifest),
      [`${root}app/page.tsx`]: "",
    };
    const project = new Project(own, "ai-sdk");
    const added = readdirSync(project.directory, {
      recursive: true,
      withFileTypes: true,
    })
      .filter((entry) => entry.isFile())
      .map(({ parentPath, name }) =>
        relative(project.directory, join(parentPath, name)),
      )
      .filter((path) => !(path in own));
    expect(new Set(added)).toEqual(
      new Set([
        ".gitignore",
        "migrations/0001_conversations.sql",
        "server.toml",
        "vendor/kalam-link.tgz",
        `${root}app/api/kalam-token/route.ts`,
        `${root}lib/kalam-server.ts`,
        `${root}lib/kalam-user.ts`,
        `${root}lib/kalam.ts`,
      ]),
    );
    expect(JSON.parse(project.read("package.json"))).toEqual({
      dependencies: { next: "16", "kalam-link": "file:vendor/kalam-link.tgz" },
      kalam: { types: {}, service: "web", values: "decoded" },
    });
    expect(() => project.kalam("init", "ai-sdk")).toThrow("it already has");
  },
);

/** Creates an app with the guide's files, except one. */
async function followGuide(omitted: string, packages = {}) {
  const { project, model } = await createNextApp(packages);
  for (const [path, text] of filesOf(GUIDE))
    if (path !== omitted)
      project.write(path, text.replace("// Your existing markup", MARKUP));
  const browser = await launch();
  onTestFinished(() => browser.close());
  const url = project.url.replace("127.0.0.1", "localhost");
  const newPage = async () => (await newProfile(browser)).newPage();
  return { project, model, url, newPage };
}

type App = Awaited<ReturnType<typeof followGuide>>;

/** Opens the chat, and waits for its WebSocket, which shows that React has hydrated the page. */
async function openChat(page: Page, { url }: App): Promise<void> {
  await Promise.all([
    page.waitForEvent("websocket", (socket) => socket.url().includes("/v1/")),
    page.goto(`${url}chat/first`),
  ]);
}

async function askReloadAndStop(page: Page, app: App): Promise<void> {
  await openChat(page, app);
  await page.getByRole("button", { name: "Send" }).click();
  const call = (await app.model.call("Count:")).send(" one");
  await page.getByText("Count: one").waitFor();
  await page.reload();
  call.send(" two");
  await page.getByText("Count: one two").waitFor();
  await page.getByRole("button", { name: "Stop" }).click();
  await call.closed;
}

/** Checks that a chat belongs to its user in every browser, and to nobody else. */
async function checkSignIn(
  app: App,
  signIn: (page: Page, name: string) => Promise<unknown>,
): Promise<void> {
  const { project, url, newPage } = app;
  await project.start();
  project.run("npx", "tsc", "--noEmit");
  const [ada, again, bob] = [await newPage(), await newPage(), await newPage()];
  await signIn(ada, "ada");
  const [request] = await Promise.all([
    ada.waitForRequest("**/api/kalam-token"),
    askReloadAndStop(ada, app),
  ]);
  const post = async ({ request: api }: Page, path: string) =>
    (await api.post(url + path, { data: request.postData() })).status();
  for (const path of ["api/kalam-token", "api/chat"])
    expect(await post(bob, path)).toBe(401);

  await signIn(again, "ada");
  await openChat(again, app);
  await again.getByText("Count: one two").waitFor();
  expect(await post(again, "api/kalam-token")).toBe(200);

  await signIn(bob, "bob");
  await openChat(bob, app);
  expect(await bob.locator("output").textContent()).toBe("");
  // These requests come from a tab that was opened before the cookie changed.
  const query = `?user=${encodeURIComponent(request.postData() ?? "")}`;
  for (const path of ["api/kalam-token", `api/chat${query}`])
    expect(await post(bob, path)).toBe(401);
  const roles =
    "SELECT role || ' ' || count(*) FROM system.users WHERE user_id = 'web' OR user_id LIKE 'app:%' GROUP BY role ORDER BY role";
  expect(project.kalam("-c", roles)).toMatch(/service 1.*user 2/s);
}

/** Writes the recipes' file that contains this text. */
function writeRecipe(project: Project, part: string): void {
  const [path = "", text = ""] =
    RECIPES.find(([, text]) => text.includes(part)) ?? [];
  project.write(path, text);
}

test.runIf(isLong)("Auth.js signs users in with OAuth", async () => {
  const github = await startMockGitHub();
  const app = await followGuide("worker.ts", { "next-auth": "5.0.0-beta.32" });
  const { project, url } = app;
  writeRecipe(project, '"@/auth"');
  writeRecipe(project, "NextAuth(");
  const provider = `[GitHub({ enterprise: { baseUrl: "${github.url}" } })]`;
  project.write(
    "auth.ts",
    project.read("auth.ts").replace("[GitHub]", provider),
  );
  project.write(
    ".env.local",
    `AUTH_SECRET=${"s".repeat(32)}\nAUTH_GITHUB_ID=app\nAUTH_GITHUB_SECRET=secret`,
  );
  project.write(
    "app/api/auth/[...nextauth]/route.ts",
    'import { handlers } from "@/auth"; export const { GET, POST } = handlers;',
  );
  project.write(
    "app/page.tsx",
    "export default function Page() { return <p>Welcome</p>; }",
  );
  await checkSignIn(app, async (page, name) => {
    github.login = name;
    // The sign-in page loads the provider's logo from another site.
    await page.route(/^https:/, (route) => route.abort());
    await page.goto(`${url}api/auth/signin`);
    await page.getByRole("button", { name: "GitHub" }).click();
    await page.getByText("Welcome").waitFor();
  });
});

test.runIf(isLong)("Better Auth signs users in with a password", async () => {
  const app = await followGuide("worker.ts", { "better-auth": "1" });
  const { project, url } = app;
  writeRecipe(project, "getSession");
  project.write(
    ".env.local",
    `BETTER_AUTH_SECRET=${crypto.randomUUID()}\nBETTER_AUTH_URL=${url}`,
  );
  project.write(
    "lib/auth.ts",
    `import { betterAuth } from "better-auth";
    import { memoryAdapter } from "better-auth/adapters/memory";
    // Each route has its own copy of this module.
    const tables = ((globalThis as any).tables ??= { user: [], session: [], account: [], verification: [] });
    export const auth = betterAuth({ database: memoryAdapter(tables), emailAndPassword: { enabled: true } });`,
  );
  project.write(
    "app/api/auth/[...all]/route.ts",
    `import { toNextJsHandler } from "better-auth/next-js";
    import { auth } from "@/lib/auth";
    export const { GET, POST } = toNextJsHandler(auth);`,
  );
  const known = new Set<string>();
  await checkSignIn(app, async (page, name) => {
    const action = known.has(name) ? "sign-in" : "sign-up";
    known.add(name);
    await page.request.post(`${url}api/auth/${action}/email`, {
      data: { name, email: `${name}@example.com`, password: "Analytical-1843" },
      failOnStatusCode: true,
    });
  });
});

test.runIf(isLong)("a worker replaces the route", async () => {
  const app = await followGuide("app/api/chat/route.ts");
  const { project } = app;
  project.run("bash", "-ec", blocksOf(GUIDE, "bash")[1] ?? "");
  project.write(
    "lib/kalam.ts",
    project.read("lib/kalam.ts").replace(", { api }", ""),
  );
  await project.start();
  await askReloadAndStop(await app.newPage(), app);
});
