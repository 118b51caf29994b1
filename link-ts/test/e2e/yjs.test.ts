// `kalam-link/yjs` in Node, and the clients of all kinds after a restore.
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { WebSocket } from "ws";
import * as Y from "yjs";
import { AccountSession } from "../../dist/accounts.js";
import { Auth, createClient, type KalamClient } from "../../dist/node.js";
import {
  createOfflineClient,
  type OfflineOptions,
} from "../../dist/offline.js";
import { type YjsOptions, YjsProvider } from "../../dist/yjs.js";
import { memoryStorage } from "../support/memory-storage.js";
import { FaultyProxy } from "../support/proxy.js";
import { TestServer, until } from "../support/server.js";

const table = "app.updates";
let server: TestServer;

beforeAll(async () => {
  server = await TestServer.start({ KALAMDB_ACCOUNTS_GUESTS: "true" });
  const users = ["editor", "viewer", "appender"].map(
    (name) => `CREATE USER ${name} WITH PASSWORD '${server.password}'`,
  );
  server.shell(
    "-c",
    `CREATE NAMESPACE app; ${users.join("; ")};
    CREATE USER TABLE app.notes (id INT PRIMARY KEY);
    CREATE SHARED TABLE ${table} (doc TEXT, id UUID, data BYTES, PRIMARY KEY (doc, id)) WITH (ACCESS_LEVEL='PRIVATE');
    CREATE POLICY reads ON ${table} FOR SELECT USING (true);
    CREATE POLICY inserts ON ${table} FOR INSERT WITH CHECK (CURRENT_USER() <> 'viewer');
    CREATE POLICY deletes ON ${table} FOR DELETE USING (CURRENT_USER() = 'editor')`,
  );
});

afterAll(() => server?.dispose());

const optionsOf = (user: string) => ({
  url: server.url,
  auth: Auth.basic(user, server.password),
  reconnect: { delayFirstMs: 20, delayMaxMs: 100 },
});

/** Connects a client, and records the bodies of its requests that have a response. */
function connect(user: string, answered: string[] = []): KalamClient {
  const client = createClient({
    ...optionsOf(user),
    fetch: (url, init) =>
      fetch(url, init).finally(() => answered.push(String(init?.body))),
  });
  onTestFinished(() => client.disconnect());
  return client;
}

async function connectOffline(options: Partial<OfflineOptions> = {}) {
  const client = await createOfflineClient({
    ...optionsOf("editor"),
    name: "test",
    user: "editor",
    keys: { [table]: ["doc", "id"], "app.notes": ["id"] },
    storage: memoryStorage(),
    WebSocket: WebSocket as never,
    ...options,
  });
  onTestFinished(() => client.close());
  return client;
}

function open(
  client: KalamClient,
  docId: string,
  doc = new Y.Doc(),
  options: Partial<YjsOptions> = {},
) {
  const provider = new YjsProvider(client, doc, { table, docId, ...options });
  const errors: string[] = [];
  provider.onError(({ code }) => errors.push(code));
  onTestFinished(() => provider.destroy());
  const text = doc.getText();
  const shows = (expected: string) =>
    until(() => text.toString() === expected, expected.slice(0, 40));
  return { provider, doc, text, errors, shows };
}

const rowsOf = async (client: KalamClient, docId: string) =>
  (
    await client.query(
      `SELECT data FROM ${table} WHERE doc = $1 ORDER BY _seq`,
      [docId],
    )
  ).rows<{ data: Uint8Array }>();

/** Stores one row for each keystroke. */
async function type(
  client: KalamClient,
  docId: string,
  keys: Iterable<string>,
): Promise<void> {
  const doc = new Y.Doc();
  const rows: object[] = [];
  doc.on("update", (data) =>
    rows.push({ doc: docId, id: crypto.randomUUID(), data }),
  );
  for (const key of keys) doc.getText().insert(doc.getText().length, key);
  await client.insert(table, rows);
}

test("a document of many rows opens in one step, and a user who may delete them compacts them", async () => {
  const [keys, answered] = ["0123456789".repeat(6), [] as string[]];
  const appender = connect("appender", answered);
  await type(appender, "long", keys);
  const first = open(appender, "long", new Y.Doc(), { compactRows: 50 });
  let transactions = 0;
  first.doc.on("update", () => transactions++);
  await first.shows(keys);
  expect(transactions).toBe(1);
  await until(
    () => answered.some((body) => body.includes("ROLLBACK")),
    "the attempt",
  );
  expect(await rowsOf(appender, "long")).toHaveLength(60);

  const editor = connect("editor");
  open(editor, "long", new Y.Doc(), { compactRows: 50 });
  await until(
    async () => (await rowsOf(editor, "long")).length === 1,
    "one row",
  );
  await open(connect("viewer"), "long").shows(keys);
  expect(first.errors).toEqual([]);
});

test("a document from another source sends only what the server lacks", async () => {
  const client = connect("editor");
  await type(client, "copied", "x".repeat(100));
  const first = open(client, "copied");
  await first.provider.synced;
  first.text.delete(0, 1);
  first.provider.destroy();
  await until(
    async () => (await rowsOf(client, "copied")).length === 101,
    "the deletion",
  );
  const copy = () => Y.encodeStateAsUpdate(first.doc);
  for (const added of ["", "y"]) {
    first.text.insert(0, added);
    const { doc, provider } = open(client, "copied");
    Y.applyUpdate(doc, copy(), "y-indexeddb");
    await provider.synced;
    provider.destroy();
  }
  await open(client, "copied").shows(`y${"x".repeat(99)}`);
  const added = (await rowsOf(client, "copied")).slice(101);
  expect(added.map(({ data }) => data.length < 50)).toEqual([true]);
});

test("a viewer continues after Yjs has tidied format marks", async () => {
  const answered: string[] = [];
  const client = connect("editor");
  const [editor, viewer] = [
    open(client, "marks"),
    open(connect("viewer", answered), "marks"),
  ];
  editor.text.insert(0, "abc");
  await viewer.shows("abc");
  // Two users make the same text bold concurrently.
  const other = new Y.Doc();
  Y.applyUpdate(other, Y.encodeStateAsUpdate(editor.doc));
  editor.text.format(0, 3, { bold: true });
  editor.provider.destroy();
  other.getText().format(0, 3, { bold: true });
  const store = () =>
    client.insert(table, {
      doc: "marks",
      id: crypto.randomUUID(),
      data: Y.encodeStateAsUpdate(other),
    });
  await store();
  await until(
    () => answered.some((body) => body.includes("INSERT")),
    "the viewer's cleanup",
  );
  other.getText().insert(3, "d");
  await store();
  await viewer.shows("abcd");
  expect(viewer.errors).toEqual([]);
});

test("a document above 5 MB opens offline, or reports that it exceeds the cache", async () => {
  const client = connect("editor");
  const piece = "x".repeat(1_000_000);
  for (let count = 0; count < 4; count += 1)
    await type(client, "large", [piece]);
  const proxy = new FaultyProxy(server.url);
  await proxy.start();
  onTestFinished(() => proxy.stop());
  for (const cacheBytes of [50_000_000, 1_000_000]) {
    const options = { url: proxy.url, storage: memoryStorage(), cacheBytes };
    proxy.setOffline(false);
    const online = await connectOffline(options);
    await open(online, "large").provider.synced;
    await online.close();
    proxy.setOffline(true);
    const { text, errors } = open(await connectOffline(options), "large");
    await until(
      () => text.length + errors.length > 0,
      "the document or an error",
    );
    expect([text.length, errors]).toEqual(
      cacheBytes > 1e6 ? [4e6, []] : [0, ["LOCAL_STORAGE"]],
    );
  }
});

test("after the restore of an older backup, editors, an offline client and guests continue or report the loss", async () => {
  const offline = await connectOffline();
  const offlineErrors: string[] = [];
  offline.onError(({ code }) => offlineErrors.push(code));
  const editors = [open(connect("editor"), "plain"), open(offline, "stored")];
  const viewers = ["plain", "stored"].map((docId) =>
    open(connect("viewer"), docId),
  );
  const edit = async (change: (text: Y.Text) => void, result: string) => {
    for (const { text } of editors) change(text);
    for (const { shows } of viewers) await shows(result);
  };
  const notes = offline.live<{ id: number }>("SELECT id FROM app.notes");
  const [guest, lateGuest] = [1, 2].map(
    () => new AccountSession({ url: server.url }),
  ) as [AccountSession, AccountSession];
  const { id } = await guest.signInAsGuest();
  const refresh = guest.authOf(id);
  const guestClient = createClient({ url: server.url, auth: refresh });
  await guestClient.query("INSERT INTO app.notes VALUES (7)");
  await offline.outbox.insert("app.notes", { id: 1 });
  await edit((text) => text.insert(0, "old kept"), "old kept");
  const backups = join(server.folder, "backups");
  server.shell("-c", `BACKUP DATABASE TO '${backups}'`);

  await offline.outbox.insert("app.notes", { id: 2 });
  await edit((text) => text.insert(8, " lost"), "old kept lost");
  await edit((text) => text.delete(0, 4), "kept lost");
  await refresh();
  await refresh();
  const late = await lateGuest.signInAsGuest();
  server.shell("-c", `RESTORE DATABASE FROM '${backups}'`);
  await server.stop();
  await offline.outbox.insert("app.notes", { id: 3 });
  await server.start();

  await edit((text) => text.insert(9, " later"), "kept lost later");
  for (const docId of ["plain", "stored"])
    await open(connect("viewer"), docId).shows("kept lost later");
  expect(editors.flatMap(({ errors }) => errors)).toEqual([]);

  await until(
    () => notes.rows.map(({ id }) => id).join() === "1,3",
    "the notes",
  );
  expect(offlineErrors).toContain("WRITES_LOST");

  void lateGuest.authOf(late.id)();
  await until(
    () => lateGuest.user === null,
    "the end of the lost guest's session",
  );
  await Promise.race([refresh(), new Promise<void>(guest.onChange)]);
  expect(guest.user?.id).toBe(id);
  expect(await guestClient.queryOne("SELECT id FROM app.notes")).toEqual({
    id: 7,
  });
});

test("leaving the page needs a confirmation until the updates are saved", async () => {
  const page = new EventTarget();
  vi.stubGlobal("addEventListener", page.addEventListener.bind(page));
  onTestFinished(() => void vi.unstubAllGlobals());
  const mayLeave = () =>
    page.dispatchEvent(new Event("beforeunload", { cancelable: true }));
  const client = connect("editor");
  const { provider, text } = open(client, "unsaved");
  await provider.synced;
  expect(mayLeave()).toBe(true);
  text.insert(0, "Draft");
  expect(mayLeave()).toBe(false);
  await until(mayLeave, "the update's commit");
  expect(await rowsOf(client, "unsaved")).toHaveLength(1);
});
