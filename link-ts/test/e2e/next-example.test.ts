// Moves the AI SDK's example app for Next.js to KalamDB, and runs its production build. The app's code is read from the
// documentation in the installed package `ai` (Copyright Vercel, Inc., Apache License 2.0).
// @tier slow
import { join } from "node:path";
import { build } from "esbuild";
import type { Page } from "playwright-core";
import { expect, onTestFinished, test, vi } from "vitest";
import { isLong } from "../support/form.js";
import { createNextApp } from "../support/next-app.js";
import { launch, newProfile } from "../support/pages.js";
import type { Project } from "../support/project.js";
import { TestServer } from "../support/server.js";
import { startWorkerd } from "../support/workerd.js";

// The test installs npm packages, and builds the app.
vi.setConfig({ testTimeout: 900_000 });

const ROUTE = "app/api/chat/route.ts";
const PAGE = "app/chat/[id]/page.tsx";
const CHAT = "ui/chat.tsx";
const WRITTEN_LINES_MAX = 20;

type Edit = [from: string | RegExp, to: string];

function edit(project: Project, path: string, ...edits: Edit[]): void {
  let text = project.read(path);
  for (const [from, to] of edits) {
    expect(text).toMatch(from);
    text = text.replace(from, to);
  }
  project.write(path, text);
}

/** Writes the pages of the guide to persistence, and the quickstart's route, whose tool also logs its runs. */
function writeExample(project: Project): void {
  const copy = (page: string, path: string, part: string) => {
    const blocks = project
      .read(`node_modules/ai/docs/${page}.mdx`)
      .matchAll(/^```tsx filename="(.*?)".*?\n(.*?)^```$/gms);
    const [, , text = ""] =
      [...blocks].find(
        ([, name, text]) => name === path && text?.includes(part),
      ) ?? [];
    project.write(path, text);
  };
  for (const path of [PAGE, CHAT])
    copy("04-ai-sdk-ui/03-chatbot-message-persistence", path, "export default");
  copy("02-getting-started/02-nextjs-app-router", ROUTE, "stopWhen");
  edit(
    project,
    ROUTE,
    ["__PROVIDER_IMPORT__", "import { openai } from '@ai-sdk/openai'"],
    ["__MODEL__", "openai.chat('mock')"],
    [
      /execute: .*\n/,
      "$&          console.log('The tool runs for', location);\n",
    ],
  );
}

/** Makes the changes of docs/guides/ai-sdk.md. The example has no sign-in and no Stop button, so it gets a cookie and a button too. */
function moveToKalam(project: Project): void {
  edit(
    project,
    ROUTE,
    [
      /^import \{ z \}.*\n/m,
      "$&import { answer } from '@/lib/kalam-server';\n",
    ],
    [
      /const .* req\.json\(\);/,
      "return answer(req, async ({ messages, signal }) => {",
    ],
    [
      "(messages),",
      "(messages, { ignoreIncompleteToolCalls: true }),\n    abortSignal: signal,\n    maxRetries: 0,",
    ],
    [/return \S*UIMessageStreamResponse\(.*\);/s, "return result;\n  });"],
  );
  edit(
    project,
    PAGE,
    ["@util/chat-store", "@/lib/kalam-server"],
    [/const messages = .*\/>;/s, "return <Chat {...await loadChat(id)} />;"],
  );
  edit(
    project,
    CHAT,
    [
      /import .*@ai-sdk\/react.*\n.*\n/,
      "import type { UIMessage } from 'ai';\nimport { useKalamChat } from '@/lib/kalam';\n",
    ],
    [
      /function Chat\(.*?\) \{/s,
      "function Chat(props: { id: string; user: string; messages: UIMessage[] }) {",
    ],
    [/ \} = useChat\(.*?\n {2}\}\);/s, ", stop } = useKalamChat(props);"],
    ["</form>", "</form>\n      <button onClick={stop}>Stop</button>"],
  );
  project.write(
    "lib/kalam-user.ts",
    "import { cookies } from 'next/headers';\nexport const signedInId = async () => (await cookies()).get('session')?.value;\n",
  );
}

/** Runs the app's route in workerd, with replacements for the two functions that it needs from Next.js. */
async function startRouteInWorkerd(
  project: Project,
  variables: Record<string, string>,
): Promise<string> {
  project.write(
    "edge.js",
    `import { AsyncLocalStorage } from "node:async_hooks";
    import { POST } from "./${ROUTE}";
    const current = new AsyncLocalStorage();
    export const after = (work) => current.getStore().context.waitUntil(work);
    export const cookies = () => ({ get: () => ({ value: current.getStore().request.headers.get("cookie").split("=")[1] }) });
    export default { fetch: (request, _, context) => current.run({ request, context }, () => POST(request)) };`,
  );
  const directory = join(project.directory, "edge");
  await build({
    absWorkingDir: project.directory,
    stdin: {
      contents: 'export { default } from "./edge.js";',
      resolveDir: project.directory,
    },
    outfile: join(directory, "main.js"),
    bundle: true,
    format: "esm",
    conditions: ["workerd"],
    external: ["node:*"],
    alias: { "next/server": "./edge.js", "next/headers": "./edge.js" },
    loader: { ".wasm": "copy" },
    assetNames: "core",
  });
  const bindings = Object.entries(variables).map(
    ([name, text]) => `(name = "${name}", text = "${text}")`,
  );
  return startWorkerd(
    join(project.directory, "node_modules/.bin/workerd"),
    directory,
    `compatibilityFlags = ["nodejs_compat"], bindings = [${bindings}]`,
  );
}

test.runIf(isLong)(
  "the AI SDK's example keeps its route, its cookies and its server rendering",
  async () => {
    const server = await TestServer.start({
      KALAMDB_ACCOUNTS_SERVICE_SIGN_UP_PREFIX: "app:",
    });
    onTestFinished(() => server.dispose());
    const created = server.shell(
      "-c",
      "CREATE USER web WITH INTERNAL ROLE service; CREATE API KEY 'web' FOR 'web'",
    );
    const { project, model } = await createNextApp({ workerd: "1" });
    server.shell(
      "migrate",
      "up",
      "--dir",
      join(project.directory, "migrations"),
    );
    project.run("npm", "install", "--no-audit", "--no-fund");
    writeExample(project);
    project.run("bash", "-ec", "git init --quiet; git add app lib ui");
    moveToKalam(project);
    const diff = project.run("git", "diff", "--unified=0", "--no-color");
    const written = diff.match(/^\+(?!\+\+).*/gm) ?? [];
    expect(written.length, diff).toBeLessThanOrEqual(WRITTEN_LINES_MAX);

    const next = [process.execPath, "node_modules/next/dist/bin/next"];
    project.run("env", `NEXT_PUBLIC_KALAM_URL=${server.url}`, ...next, "build");
    const variables = {
      KALAM_URL: server.url,
      KALAM_TOKEN: /kalam_\w+/.exec(created)?.[0] ?? "",
      OPENAI_BASE_URL: model.url,
      OPENAI_API_KEY: "test",
    };
    const startNext = async () => {
      const assignments = Object.entries(variables).map((pair) =>
        pair.join("="),
      );
      const { hostname, port } = new URL(project.url);
      project.spawn(
        "env",
        ...assignments,
        ...next,
        "start",
        "--hostname",
        hostname,
        "--port",
        port,
      );
      await project.prints(/Ready/);
    };
    await startNext();

    const browser = await launch();
    onTestFinished(() => browser.close());
    const url = `${project.url}chat/first`;
    async function open(user: string): Promise<Page> {
      const profile = await newProfile(browser);
      await profile.addCookies([
        { name: "session", value: user, url: project.url },
      ]);
      const page = await profile.newPage();
      // The WebSocket opens once React has hydrated the page.
      await Promise.all([page.waitForEvent("websocket"), page.goto(url)]);
      return page;
    }
    const [laptop, phone] = [await open("ada"), await open("ada")];
    async function ask(question: string) {
      await laptop.getByRole("textbox").fill(question);
      await laptop.keyboard.press("Enter");
      return model.call(question);
    }
    async function bothShow(text: string): Promise<void> {
      for (const page of [laptop, phone])
        await page.getByText(`AI: ${text}`, { exact: true }).waitFor();
    }
    async function stopFromPhone(question: string): Promise<void> {
      const call = (await ask(question)).send(`${question} so far`);
      await bothShow(`${question} so far`);
      await phone.getByRole("button", { name: "Stop" }).click();
      await call.closed;
    }
    await stopFromPhone("Count");

    (await ask("Weather")).callTool("weather", { location: "Oslo" });
    const killed = (await model.call("Weather", 1)).send("It is");
    await bothShow("It is");
    await project.prints(/The tool runs for Oslo/);
    await project.stop("SIGKILL");
    await startNext();
    const resumed = await model.call("Weather", 2);
    // The tool's result is random, so another run would also change the prompt.
    expect(resumed.prompt).toEqual(killed.prompt);
    resumed.callTool("weather", { location: "Rome" }, "second");
    expect(await project.prints(/The tool runs for (\w+)\n/)).toBe("Rome");
    (await model.call("Weather", 3)).send("Oslo is colder.").end();
    await bothShow("Oslo is colder.");

    const htmlFor = async (user: string) =>
      (await fetch(url, { headers: { cookie: `session=${user}` } })).text();
    await expect
      .poll(() => htmlFor("ada"), { timeout: 60_000 })
      .toContain("Oslo is colder.</div>");
    expect(await htmlFor("bob")).toMatch(/^(?!.*Oslo).*<form/s);

    const workerd = await startRouteInWorkerd(project, variables);
    const statuses: number[] = [];
    for (const page of [laptop, phone])
      await page.route("**/api/chat?*", async (route) => {
        const headers = await route.request().allHeaders();
        const response = await route.fetch({
          url: workerd,
          headers,
          timeout: 0,
        });
        await route.fulfill({ response });
        statuses.push(response.status());
      });
    await stopFromPhone("Edge");
    (await ask("Again")).send("From workerd.").end();
    await bothShow("From workerd.");
    await expect
      .poll(() => statuses.filter((status) => status === 200), {
        timeout: 60_000,
      })
      .toHaveLength(2);
    for (const page of [laptop, phone])
      await page.unrouteAll({ behavior: "ignoreErrors" });
  },
);
