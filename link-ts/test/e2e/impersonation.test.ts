// Tests impersonation with `as`.
import { afterAll, beforeAll, expect, test } from "vitest";
import * as browser from "../../dist/browser.js";
import { Auth, createClient, type KalamClient } from "../../dist/node.js";
import { TestServer } from "../support/server.js";

const PASSWORD = "Secret-123!";

let server: TestServer;
let root: KalamClient;
let service: KalamClient;
/** The bodies of the service's requests. */
const sent: { sql?: string; request_id?: string }[] = [];

const options = () => ({
  url: server.url,
  namespace: "app",
  auth: Auth.basic("agent", PASSWORD),
  fetch: ((url, init) => {
    sent.push(JSON.parse(String(init?.body ?? "{}")));
    return fetch(url, init);
  }) as typeof fetch,
});

beforeAll(async () => {
  server = await TestServer.start();
  root = createClient({
    url: server.url,
    auth: Auth.basic(server.user, server.password),
  });
  await root.query(`CREATE NAMESPACE app;
    CREATE TABLE app.notes (id BIGINT PRIMARY KEY, body TEXT, author TEXT DEFAULT CURRENT_USER());
    CREATE USER agent WITH PASSWORD '${PASSWORD}' ROLE service; GRANT IMPERSONATION TO agent;
    CREATE USER ada WITH PASSWORD '${PASSWORD}'`);
  service = createClient(options());
});

afterAll(() => server.dispose());

const bodyOf = async (id: bigint) =>
  (
    await service
      .as("ada")
      .queryOne("SELECT body FROM notes WHERE id = $1", [id])
  )?.body;

test.each([
  "bob",
  "Bob",
  "o'hara''",
  "$1 $& $2",
  "x' (SELECT 1); --",
  'a"b) ☀️',
])("every call affects only the rows of %s", async (name) => {
  await root.query("CREATE USER $1 WITH INTERNAL ROLE user", [name]);
  const user = service.as(name);
  expect(await user.insert("notes", { id: 1n, body: "a" })).toEqual([
    { id: 1n, body: "a", author: name },
  ]);
  const { results, rows } = await user.transaction([
    ["INSERT INTO notes (id) VALUES ($1) -- second", [2n]],
    ["UPDATE notes SET body = $1 WHERE id = $2 RETURNING author", ["b", 1n]],
  ]);
  expect(results.map(({ as_user }) => as_user)).toEqual([name, name]);
  expect(rows()).toEqual([{ author: name }]);
  expect(await user.update("notes", { id: 2n }, { body: "c" })).toBe(1);
  expect(await user.delete("notes", { id: 1n })).toBe(1);
  await user.streamInto("notes", { id: 2n }, "body", ["d", "e"]);
  expect((await user.query("SELECT id, body FROM notes")).rows()).toEqual([
    { id: 2n, body: "de" },
  ]);
  expect(await service.queryOne("SELECT * FROM notes")).toBeUndefined();
});

test("nothing runs as the caller when the user or the statement is invalid", async () => {
  const insert = "INSERT INTO notes (id) VALUES (9)";
  for (const name of [
    "",
    "nobody",
    "root",
    "ada\\",
    `ada\\' (${insert}) --`,
    "ada\n",
  ])
    await expect(service.as(name).query(insert), name).rejects.toThrow();
  expect(() => service.as(undefined as never)).toThrow();
  for (const sql of [
    `SELECT 1); ${insert}; SELECT (1`,
    `SELECT 1; ${insert}`,
  ]) {
    const rejection = { code: "INVALID_INPUT" };
    await expect(service.as("ada").query(sql)).rejects.toMatchObject(rejection);
    await expect(service.as("ada").transaction([sql])).rejects.toMatchObject(
      rejection,
    );
  }
  expect(await service.queryOne("SELECT * FROM notes")).toBeUndefined();
  expect(await bodyOf(9n)).toBeUndefined();
});

test("a write through `as` is recorded only if it has a request id or a browser may resend it", async () => {
  const ada = service.as("ada");
  const isRecorded = () =>
    /"(writer|request_id)"/.test(JSON.stringify(sent.at(-1)));
  for (const ordered of [true, false]) {
    const id = ordered ? 10n : 110n;
    await ada.insert("notes", { id }, { ordered });
    expect(isRecorded()).toBe(false);
    for (let round = 0; round < 2; round += 1)
      await ada.insert(
        "notes",
        { id: id + 1n },
        { requestId: `once ${id}`, ordered },
      );
    await browser
      .createClient(options())
      .as("ada")
      .insert("notes", { id: id + 2n }, { ordered });
    expect(isRecorded()).toBe(true);
  }
});
