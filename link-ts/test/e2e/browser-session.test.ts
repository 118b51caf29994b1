// `BrowserSession` in Chromium, on the server's origin, with network failures.
import { join } from "node:path";
import type { Browser, Page } from "playwright-core";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { BrowserSession } from "../../dist/node.js";
import { launch, newProfile, serveBeside } from "../support/pages.js";
import { FaultyProxy } from "../support/proxy.js";
import { TestServer, until } from "../support/server.js";

const PAGE = `<!doctype html><script type="module">
  import { BrowserSession, createClient } from "/browser.js";
  const name = new URLSearchParams(location.search).get("name") ?? undefined;
  globalThis.session = new BrowserSession({ name });
  globalThis.whoAmI = async () => {
    const client = createClient({ url: location.origin, auth: session.authOf(session.state.user) });
    return (await client.queryOne("SELECT CURRENT_USER() AS name")).name;
  };
</script>`;

let server: TestServer;
let browser: Browser;

beforeAll(async () => {
  server = await TestServer.start();
  server.shell(
    "-c",
    `CREATE USER 'ann' WITH PASSWORD '${server.password}' ROLE 'user'`,
  );
  browser = await launch();
});

afterAll(async () => {
  await browser?.close();
  await server?.dispose();
});

async function start() {
  const proxy = new FaultyProxy(server.url);
  await proxy.start();
  onTestFinished(() => proxy.stop());
  const site = await serveBeside(
    proxy.url,
    join(import.meta.dirname, "../../dist"),
    { "/index.html": PAGE },
  );
  const context = await newProfile(browser);
  const openTab = async (query = "") => {
    const page = await context.newPage();
    await page.goto(`${site}/${query}`);
    return page;
  };
  return { proxy, context, openTab };
}

const signIn = (page: Page, user: string) =>
  page.evaluate(`session.signIn("${user}", "${server.password}")`);
const stateOf = (page: Page) => page.evaluate("session.state.kind");

test("a sign-out while offline holds in all tabs, and revokes the session later", async () => {
  const { proxy, context, openTab } = await start();
  const first = await openTab();
  await signIn(first, "ann");
  const second = await openTab();
  expect(await second.evaluate("whoAmI()")).toBe("ann");
  const cookie = (await context.cookies())
    .map(({ name, value }) => `${name}=${value}`)
    .join("; ");
  proxy.setOffline(true);
  await first.evaluate("session.signOut()");
  await second.waitForFunction("session.state.kind === 'signed_out'");
  await first.reload();
  expect(await stateOf(first)).toBe("signed_out");
  // The page's own attempt must have failed, or the reload could discard the response that deletes the cookies.
  const settle = "navigator.locks.request('kalam-session', () => {})";
  await first.evaluate(settle);
  const shared = "localStorage.getItem('kalam-session')";
  const signedOut = await first.evaluate(shared);

  proxy.setOffline(false);
  await first.reload();
  await until(async () => (await context.cookies()).length === 0, "the logout");
  expect(await stateOf(first)).toBe("signed_out");
  const key = await first.evaluate("localStorage.getItem('kalam-cookie-key')");
  const refresh = await fetch(`${server.url}/v1/api/auth/refresh`, {
    method: "POST",
    headers: { cookie, "x-cookie-key": String(key) },
  });
  expect(refresh.status).toBe(401);
  await first.evaluate(settle);
  expect(await first.evaluate(shared)).toBe(signedOut);
  await signIn(second, "ann");
  expect(await second.evaluate("whoAmI()")).toBe("ann");
});

test("a reload during a refresh keeps the session in all tabs", async () => {
  const { context, openTab } = await start();
  const first = await openTab();
  await signIn(first, "ann");
  const second = await openTab();
  // The server uses up the refresh token, but the browser never gets its replacement.
  let status: number | undefined;
  await second.route(
    "**/auth/refresh",
    async (route) => {
      const cookie = (await context.cookies())
        .map(({ name, value }) => `${name}=${value}`)
        .join("; ");
      const request = {
        method: "POST",
        headers: {
          cookie,
          "content-type": "application/json",
          "x-cookie-key": String(route.request().headers()["x-cookie-key"]),
        },
        body: route.request().postData(),
      };
      status = (await fetch(`${server.url}/v1/api/auth/refresh`, request))
        .status;
    },
    { times: 1 },
  );
  await second.evaluate("void whoAmI()");
  await until(() => status === 200, "the refresh");
  await second.reload();
  for (const page of [second, first])
    expect(await page.evaluate("whoAmI()")).toBe("ann");
});

test("sessions with different names do not share their user", async () => {
  const { openTab } = await start();
  await signIn(await openTab("?name=admin"), "root");
  const app = await openTab();
  expect(await stateOf(app)).toBe("signed_out");
  await signIn(app, "ann");
  expect(await (await openTab()).evaluate("whoAmI()")).toBe("ann");
  await app.evaluate("session.signOut()");
  expect(await (await openTab("?name=admin")).evaluate("whoAmI()")).toBe(
    "root",
  );
});

test("a session is signed out during server rendering", () => {
  expect(new BrowserSession({ name: "app" }).state).toEqual({
    kind: "signed_out",
  });
});

test("an offline client opens without the server, and then signs in with the session's cookie", async () => {
  const { proxy, openTab } = await start();
  server.shell("-c", "CREATE USER TABLE notes (id INT PRIMARY KEY)");
  await signIn(await openTab(), "ann");
  proxy.setOffline(true);
  const page = await openTab();
  await page.evaluate(`import("/offline.js").then(async ({ BrowserSession, createOfflineClient }) => {
    const session = new BrowserSession();
    const { user } = session.state;
    globalThis.client = await createOfflineClient({ url: location.origin, auth: session.authOf(user), name: "app", user });
    await client.outbox.transaction(["INSERT INTO notes VALUES (1)"]);
  })`);
  proxy.setOffline(false);
  await page.waitForFunction("client.outbox.pending.length === 0");
  expect(
    await page.evaluate("client.queryOne('SELECT id FROM notes')"),
  ).toEqual({ id: 1 });
});
