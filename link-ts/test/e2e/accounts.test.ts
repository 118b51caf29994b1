// `kalam-link/accounts` in Node, and in Chromium on another origin than the server's.
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { AccountSession, parseLink } from "../../dist/accounts.js";
import { createClient } from "../../dist/node.js";
import { blocksOf } from "../support/doc-examples.js";
import { launch, newProfile, serveBeside } from "../support/pages.js";
import { TestServer, until } from "../support/server.js";

const PASSWORD = "Secret123!";
const mailbox = mkdtempSync(join(tmpdir(), "kalam-mail-"));
let server: TestServer;

beforeAll(async () => {
  server = await TestServer.start({
    KALAMDB_ACCOUNTS_SIGN_UP: "true",
    KALAMDB_ACCOUNTS_GUESTS: "true",
    KALAMDB_ACCOUNTS_SELF_SERVICE: "true",
    KALAMDB_ACCOUNTS_LINK_URL: "https://app.test/",
    KALAMDB_ACCOUNTS_ON_SIGN_IN: "app.on_sign_in",
    KALAMDB_MAIL_DIRECTORY: mailbox,
  });
  server.shell("-c", blocksOf("docs/guides/accounts.md", "sql").join("\n"));
  server.shell("-c", "CREATE USER TABLE notes (id INT PRIMARY KEY)");
});

afterAll(async () => {
  await server?.dispose();
  rmSync(mailbox, { recursive: true });
});

async function takeLink(): Promise<string> {
  const find = () =>
    readdirSync(mailbox).find((name) => name.endsWith(".json"));
  await until(() => find() !== undefined, "a mail");
  const path = join(mailbox, find() as string);
  const { link } = JSON.parse(readFileSync(path, "utf8"));
  rmSync(path);
  return link;
}

const takeToken = async () => parseLink(await takeLink())?.token as string;

test("a session in a locked keychain appears once that is unlocked", async () => {
  let [item, isLocked]: [string | null, boolean] = [null, false];
  const storage = {
    getItem() {
      if (isLocked) throw new Error("locked");
      return item;
    },
    setItem(_: string, value: string) {
      item = value;
    },
  };
  const guest = await new AccountSession({
    url: server.url,
    storage,
  }).signInAsGuest();
  isLocked = true;
  const session = new AccountSession({ url: server.url, storage });
  await expect(session.signInAsGuest()).rejects.toThrow("locked");
  isLocked = false;
  await until(() => session.user?.id === guest.id, "the stored user");
});

test("a live query continues while a guest upgrades and changes the password", async () => {
  const session = new AccountSession({ url: server.url });
  const seen: unknown[] = [];
  session.onChange(() => seen.push(session.user));
  const guest = await session.signInAsGuest();
  const client = createClient({
    url: server.url,
    auth: session.authOf(guest.id),
  });
  onTestFinished(() => client.disconnect());
  const live = client.live("SELECT id FROM notes");
  await live.ready();

  const email = "ann@example.test";
  await session.changeEmail(email);
  await session.confirm(await takeToken(), "first password");
  await session.changePassword("first password", PASSWORD);
  await client.query("INSERT INTO notes VALUES (1)");
  await until(() => live.rows.length === 1, "the row");
  expect(await client.queryOne("SELECT email FROM app.profiles")).toEqual({
    email,
  });

  await client.disconnect();
  await expect(session.deleteAccount("wrong")).rejects.toMatchObject({
    code: "REAUTHENTICATION_FAILED",
  });
  await session.deleteAccount(PASSWORD);
  expect(seen).toEqual([
    { ...guest, isGuest: true },
    { ...guest, email, isGuest: false },
    null,
  ]);
});

test("a session survives failed servers and lost responses, but not a password reset", async () => {
  const [down, email] = [`${server.url}/down`, "bob@example.test"];
  let losesResponses = false;
  const session = new AccountSession({
    url: [down, server.url],
    fetch: async (url, init) => {
      const response = await fetch(url, init);
      if (losesResponses || String(url).startsWith(down))
        throw new TypeError("fetch failed");
      return response;
    },
  });
  await session.signUp(email);
  const link = parseLink(await takeLink());
  expect(link).toMatchObject({ email, action: "signup", needsPassword: true });
  await session.confirm(link?.token as string, PASSWORD);
  const refresh = session.authOf((await session.signIn(email, PASSWORD)).id);
  losesResponses = true;
  await expect(refresh()).rejects.toMatchObject({ code: "UNREACHABLE" });
  losesResponses = false;
  expect(await refresh()).toMatchObject({ kind: "jwt" });

  const other = new AccountSession({ url: server.url });
  await other.recover(email);
  await other.confirm(await takeToken(), "another password");
  await expect(session.deleteAccount(PASSWORD)).rejects.toMatchObject({
    status: 401,
  });
  expect(session.user).toBeNull();
  expect(await session.signIn("root", server.password)).toMatchObject({
    role: "system",
  });
});

test("a guest keeps the account at another sign-in, at a gateway's 401 and at sign-up", async () => {
  // A guest's sign-up must not depend on `self_service`.
  const own = await TestServer.start({
    KALAMDB_ACCOUNTS_SIGN_UP: "true",
    KALAMDB_ACCOUNTS_GUESTS: "true",
    KALAMDB_ACCOUNTS_LINK_URL: "https://app.test/",
    KALAMDB_MAIL_DIRECTORY: mailbox,
  });
  onTestFinished(() => own.dispose());
  own.shell("-c", "CREATE USER TABLE notes (id INT PRIMARY KEY)");
  let gateway: string | undefined;
  const session = new AccountSession({
    url: own.url,
    fetch: async (url, init) =>
      gateway ? new Response(gateway, { status: 401 }) : fetch(url, init),
  });
  const [guest, again] = await Promise.all([
    session.signInAsGuest(),
    session.signInAsGuest(),
  ]);
  expect(again).toEqual(guest);
  const auth = session.authOf(guest.id);
  const client = createClient({ url: own.url, auth });
  await client.query("INSERT INTO notes VALUES (1)");

  for (gateway of [
    "<h1>Sign in</h1>",
    '{"error":"Unauthorized","message":"no key"}',
  ])
    await expect(auth()).rejects.toMatchObject({
      status: 401,
      retryable: true,
    });
  gateway = undefined;
  expect(session.user).toEqual(guest);

  const email = "dee@example.test";
  await session.signUp(email);
  const link = await takeLink();
  const { token = "" } = parseLink(link) ?? {};
  for (const routed of [
    link.replace("#", "#/"),
    link.replace("#", "#!/").replaceAll("=", "%3D").replace("&", "%26"),
  ])
    expect(parseLink(routed)).toMatchObject({ token, action: "upgrade" });
  const user = await session.confirm(token, PASSWORD);
  expect(user).toEqual({ ...guest, email, isGuest: false });
  expect(await session.signInAsGuest()).toEqual(user);
  expect(await client.queryOne("SELECT id FROM notes")).toEqual({ id: 1 });
});

test("all tabs share a session, which survives a reload", async () => {
  const browser = await launch();
  onTestFinished(() => browser.close());
  const site = await serveBeside(
    server.url,
    join(import.meta.dirname, "../../dist"),
    {
      "/index.html": `<!doctype html><script type="module">
      import { AccountSession, parseLink } from "/accounts.js";
      import { createClient } from "/browser.js";
      const url = "${server.url}";
      globalThis.session = new AccountSession({ url });
      globalThis.finish = () => session.confirm(parseLink().token, "${PASSWORD}");
      globalThis.profile = () => createClient({ url, auth: session.authOf(session.user.id) }).queryOne("SELECT email FROM app.profiles");
    </script>`,
    },
  );
  const context = await newProfile(browser);
  const [first, second] = [await context.newPage(), await context.newPage()];
  await first.goto(site);
  await first.evaluate("session.signUp('cy@example.test')");
  await second.goto(`${site}/${new URL(await takeLink()).hash}`);
  await second.evaluate("finish()");
  expect(await second.evaluate("location.hash")).toBe("");
  await until(() => first.evaluate("session.user !== null"), "the sign-in");

  await first.reload();
  await Promise.all(
    [first, second].map((page) =>
      page.evaluate("session.authOf(session.user.id)()"),
    ),
  );
  expect(await first.evaluate("profile()")).toEqual({
    email: "cy@example.test",
  });
  await first.evaluate("session.signOut()");
  await until(() => second.evaluate("session.user === null"), "the sign-out");
  expect(await second.evaluate("JSON.stringify(localStorage)")).not.toContain(
    "token",
  );
  expect(await context.cookies()).toEqual([]);
});

test("an ended session drops its results from the device, and a deletion erases everything", async () => {
  const browser = await launch();
  onTestFinished(() => browser.close());
  const site = await serveBeside(
    server.url,
    join(import.meta.dirname, "../../dist"),
    {
      "/index.html": `<!doctype html><script type="module">
      import { AccountSession } from "/accounts.js";
      import { createOfflineClient } from "/offline.js";
      const url = location.origin;
      globalThis.session = new AccountSession({ url });
      globalThis.start = async () => {
        const user = session.user.id;
        globalThis.client = await createOfflineClient({ url, auth: session.authOf(user), name: "app", user, keys: { notes: ["id"] } });
        await client.live("SELECT id FROM notes").ready();
      };
      globalThis.write = (id) => client.outbox.insert("notes", { id }).then(() => {});
      const result = (request) => new Promise((resolve) => { request.onsuccess = () => resolve(request.result); });
      globalThis.kinds = async () => {
        const database = await result(indexedDB.open((await indexedDB.databases())[0].name));
        const keys = await result(database.transaction("entries").objectStore("entries").getAllKeys());
        database.close();
        return [...new Set(keys.map((key) => key.split("/")[0]))].join();
      };
    </script>`,
    },
  );
  const email = "eve@example.test";
  const other = new AccountSession({ url: server.url });
  await other.signUp(email);
  await other.confirm(await takeToken(), "first password");
  const page = await (await newProfile(browser)).newPage();
  const stores = (kinds: string) =>
    until(async () => (await page.evaluate("kinds()")) === kinds, kinds);
  await page.goto(site);
  await page.evaluate(
    `session.signIn("${email}", "first password").then(start).then(() => write(1))`,
  );
  await stores("committed,index,outbox,result");

  await other.changePassword("first password", PASSWORD);
  await until(() => page.evaluate("session.user === null"), "the sign-out");
  await page.evaluate("write(2)");
  await stores("outbox,pending");
  await page.reload();
  await page.evaluate(
    `session.signIn("${email}", "${PASSWORD}").then(start).then(() => client.outbox.flush())`,
  );
  expect(
    await page.evaluate(
      "client.queryOne('SELECT count(*)::INT AS count FROM notes')",
    ),
  ).toEqual({ count: 2 });
  await stores("committed,index,outbox,result");

  // No client is open.
  await page.reload();
  await page.evaluate("session.signOut()");
  await stores("outbox");
  await page.evaluate(`session.signIn("${email}", "${PASSWORD}").then(start)`);
  await page.evaluate(`session.deleteAccount("${PASSWORD}")`);
  await until(
    () => page.evaluate("client.outbox.error?.code === 'DISCONNECTED'"),
    "the closed client",
  );
  expect(await page.evaluate("kinds()")).toBe("");
});
