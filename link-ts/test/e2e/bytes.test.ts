// BYTES values in both wire forms.
import { randomBytes } from "node:crypto";
import { afterAll, beforeAll, expect, test } from "vitest";
import { WebSocket } from "ws";
import {
  Auth,
  type ClientOptions,
  createClient,
  type KalamClient,
  type SocketConstructor,
} from "../../dist/node.js";
import { TestServer, until } from "../support/server.js";

let server: TestServer;
let client: KalamClient;

const clientWith = (options: Partial<ClientOptions> = {}) =>
  createClient({
    url: server.url,
    auth: Auth.basic(server.user, server.password),
    namespace: "default",
    ...options,
  });

beforeAll(async () => {
  server = await TestServer.start();
  client = clientWith();
  await client.query(
    "CREATE TABLE files (id INT PRIMARY KEY, data BYTES, e EMBEDDING(2), j JSON)",
  );
});

afterAll(async () => {
  await client.disconnect();
  await server.dispose();
});

test("a 3 MB value is written, and read as base64", async () => {
  let received = 0;
  const measuring = clientWith({
    fetch: async (...request) => {
      const response = await fetch(...request);
      received = (await response.clone().text()).length;
      return response;
    },
  });
  const data = randomBytes(3_000_000);
  const [stored] = await measuring.insert("files", { id: 1, data });
  expect(data.equals(stored?.data as Uint8Array)).toBe(true);
  expect(received).toBeLessThan(4_100_000);
  await using live = client.live("SELECT data FROM files WHERE id = 1");
  const [row] = await live.ready();
  expect(data.equals(row?.data as Uint8Array)).toBe(true);
});

test("many small values fit into one request", async () => {
  const data = new Uint8Array(30_000).fill(255);
  const ids = Array.from({ length: 100 }, (_, index) => 100 + index);
  const { results } = await client.transaction(
    ids.map((id) => [
      "INSERT INTO files (id, data) VALUES ($1, $2)",
      [id, data],
    ]),
  );
  expect(results).toHaveLength(100);
});

test("raw results keep their arrays, and small values still fit other column types", async () => {
  const bytes = Uint8Array.of(1, 2);
  await client.insert("files", { id: 2, data: bytes, e: bytes, j: bytes });
  const sqlResponse = await client.query(
    "SELECT data, e, j FROM files WHERE id = 2",
  );
  expect(sqlResponse.results[0]?.rows).toEqual([[[1, 2], [1, 2], "[1,2]"]]);
});

test("the client works with a server that ignores the request for base64", async () => {
  const ignored = clientWith({
    fetch: (url, init) => {
      const headers = new Headers(init?.headers);
      headers.delete("accept");
      return fetch(url, { ...init, headers });
    },
  });
  expect(await ignored.queryOne("SELECT X'fbff' AS data")).toEqual({
    data: Uint8Array.of(251, 255),
  });
});

test("live rows are ordered by their bytes, not by their base64 text", async () => {
  await client.query("CREATE TABLE keyed (k BYTES PRIMARY KEY)");
  await client.query("INSERT INTO keyed VALUES (X'ff'), (X'00'), (X'd0')");
  let received = "";
  class Recording extends WebSocket {
    constructor(url: string) {
      super(url);
      this.on("message", (frame) => {
        received += frame;
      });
    }
  }
  await using live = clientWith({
    WebSocket: Recording as unknown as SocketConstructor,
  }).live<{ k: Uint8Array }>("SELECT * FROM keyed");
  await live.ready();
  expect(received).toContain('"k":"/w=="');
  await client.query("DELETE FROM keyed WHERE k = X'd0'");
  await client.query("INSERT INTO keyed VALUES (X'f8'), (X'68')");
  await until(() => live.rows.length === 4, "four rows");
  expect(live.rows.map(({ k }) => k[0])).toEqual([0x00, 0x68, 0xf8, 0xff]);
});
