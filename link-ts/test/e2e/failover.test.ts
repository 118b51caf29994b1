// @tier slow

import { afterAll, beforeAll, test } from "vitest";
import { Auth, createClient, type KalamClient } from "../../dist/node.js";
import { FaultyProxy } from "../support/proxy.js";
import { TestServer, until } from "../support/server.js";

let server: TestServer;
let client: KalamClient;

beforeAll(async () => {
  server = await TestServer.start();
  client = createClient({
    url: server.url,
    auth: Auth.basic(server.user, server.password),
  });
  await client.query("CREATE NAMESPACE n");
  await client.query(
    "CREATE TABLE n.t (id INT PRIMARY KEY, body TEXT) WITH (TYPE='SHARED')",
  );
  await client.insert("n.t", { id: 1, body: "one" });
});

afterAll(async () => {
  await client.disconnect();
  await server.dispose();
});

test("a client fails over to the next server", async () => {
  const proxies = [new FaultyProxy(server.url), new FaultyProxy(server.url)];
  for (const proxy of proxies) await proxy.start();
  const both = createClient({
    url: proxies.map(({ url }) => url),
    auth: Auth.basic(server.user, server.password),
    reconnect: { delayFirstMs: 1, delayMaxMs: 10 },
  });
  const live = both.live("SELECT * FROM n.t");
  await live.ready();
  const count = live.rows.length;
  const [first] = proxies;
  if (first) first.isRefusing = true;
  first?.cut();
  await client.insert("n.t", { id: 30, body: "through the second" });
  await until(() => live.rows.length === count + 1, "the row");
  await both.disconnect();
  for (const proxy of proxies) await proxy.stop();
});
