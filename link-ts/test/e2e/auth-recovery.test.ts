// Live queries whose credentials stop working, and work again later.
import { createCollection } from "@tanstack/db";
import { afterAll, beforeAll, expect, test } from "vitest";
import {
  Auth,
  type AuthKind,
  type ClientOptions,
  createClient,
  type KalamClient,
} from "../../dist/node.js";
import { kalamCollectionOptions } from "../../dist/tanstack-db.js";
import { clientFactories } from "../support/clients.js";
import { TestServer, until } from "../support/server.js";

const SOON = { delayFirstMs: 5, delayMaxMs: 20 };
const SQL = "SELECT * FROM default.notes";

let server: TestServer;
let root: KalamClient;
let keys = 0;

const clientWith = (options: Partial<ClientOptions>) =>
  createClient({ url: server.url, reconnect: SOON, ...options });

beforeAll(async () => {
  server = await TestServer.start();
  server.shell("-c", "CREATE NAMESPACE app");
  root = clientWith({ auth: Auth.basic(server.user, server.password) });
  await root.query(`
    CREATE USER 'ann' WITH INTERNAL ROLE service;
    CREATE TABLE notes (id INT PRIMARY KEY) WITH (TYPE='SHARED', ACCESS_LEVEL='PUBLIC')`);
});

afterAll(() => server.dispose());

const { connect } = clientFactories(() => server);

async function newKey(): Promise<AuthKind> {
  keys += 1;
  const row = await root.queryOne(`CREATE API KEY 'k${keys}' FOR 'ann'`);
  return Auth.jwt(String(row?.api_key));
}

test("a live query fails while `auth` throws, and resumes afterwards", async () => {
  await connect().query("CREATE TABLE waited (id INT PRIMARY KEY)");
  let isSignedIn = false;
  const live = connect({
    auth: () => {
      if (!isSignedIn) throw new Error("please sign in");
      return Auth.basic(server.user, server.password);
    },
  }).live("SELECT * FROM app.waited");
  const statuses: string[] = [];
  live.onRows((_, status) => statuses.push(status));
  await expect(live.ready(AbortSignal.timeout(30_000))).rejects.toThrow(
    "please sign in",
  );
  isSignedIn = true;
  await until(() => statuses.at(-1) === "live", "the rows");
  expect(statuses[0]).toBe("failed");
});

test("a live query and a collection resume when the function returns a valid token", async () => {
  let auth = await newKey();
  const client = clientWith({ auth: () => auth });
  await using live = client.live(SQL);
  const notes = createCollection(
    kalamCollectionOptions<{ id: number }>({
      client,
      table: "default.notes",
      key: "id",
    }),
  );
  await Promise.all([live.ready(), notes.preload()]);
  await root.query(`DROP API KEY 'k${keys}'`);
  await until(() => notes.status === "error", "the failure");
  expect(live.status).toBe("failed");
  await root.insert("notes", { id: 1 });

  auth = await newKey();
  await until(() => live.status === "live" && notes.size === 1, "recovery");
  expect(live.rows).toMatchObject([{ id: 1 }]);
  expect(notes.status).toBe("ready");
  await client.disconnect();
});

test("a live query that starts before the user has signed in resumes afterwards", async () => {
  let auth = Auth.none();
  const client = clientWith({ auth: () => auth });
  await using live = client.live(SQL);
  await expect(live.ready()).rejects.toThrow();
  auth = await newKey();
  await until(() => live.status === "live", "recovery");
  await client.disconnect();
});

test("a wrong password is not retried, and a successful query resumes the live query", async () => {
  let [password, calls] = ["wrong password", 0];
  const client = clientWith({
    auth: () => {
      calls += 1;
      return Auth.basic(server.user, password);
    },
  });
  await using live = client.live(SQL);
  await expect(live.ready()).rejects.toThrow();
  // Another client's retries prove that a retry would have been due by now.
  let retries = 0;
  const other = clientWith({
    auth: () => {
      retries += 1;
      return Auth.none();
    },
  });
  await using _ = other.live(SQL);
  await until(() => retries > 3, "retries");
  expect(calls).toBe(1);

  password = server.password;
  await client.query("SELECT 1");
  await until(() => live.status === "live", "recovery");
  await Promise.all([client.disconnect(), other.disconnect()]);
});
