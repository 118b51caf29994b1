// Tests subscription bookkeeping against a real server.
import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import {
  Auth,
  createClient,
  type KalamClient,
  type SubscriptionEvent,
} from "../../dist/node.js";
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

const ids = (events: SubscriptionEvent<{ id: number }>[]) =>
  events.flatMap((event) =>
    event.type === "initial_data_batch" || event.type === "change"
      ? (event.rows ?? []).map(({ id }) => id)
      : [],
  );

describe("subscriptions", () => {
  test("with the same SQL are independent, and close individually or together", async () => {
    const sql = "SELECT * FROM n.t WHERE id < 10";
    const [one, two] = [client.live(sql), client.live(sql)];
    await Promise.all([one.ready(), two.ready()]);
    expect(client.getSubscriptions().map(({ id }) => id)).toEqual([
      one.id,
      two.id,
    ]);
    client.unsubscribe(one.id);
    expect([one.isClosed, two.isClosed]).toEqual([true, false]);
    await client.insert("n.t", { id: 2, body: "two" });
    await until(() => two.rows.length === 2, "the row in the remaining query");
    expect(one.rows).toHaveLength(1);
    client.unsubscribeAll();
    expect(two.isClosed).toBe(true);
    expect(client.getSubscriptionCount()).toBe(0);
  });

  test("resume after the given sequence number", async () => {
    const live = client.live<{ id: number }>("SELECT * FROM n.t");
    await live.ready();
    const from = client.getLastSeqId(live.id);
    if (from === undefined) throw new Error("expected a sequence number");
    await client.insert("n.t", { id: 20, body: "later" });
    const events: SubscriptionEvent<{ id: number }>[] = [];
    const end = await client.subscribe<{ id: number }>(
      "n.t",
      (event) => events.push(event),
      { from },
    );
    await until(
      () => events.some(({ type }) => type === "live"),
      "the initial snapshot",
    );
    expect(events[0]).toMatchObject({
      type: "subscription_ack",
      resumed: true,
    });
    expect(ids(events)).toEqual([20]);
    const [batch] = events.filter(({ type }) => type === "initial_data_batch");
    expect(batch).toMatchObject({ batch_control: { status: "ready" } });
    end();
    live.close();
  });

  test("that the server closed no longer count towards the limit", async () => {
    // More than the number of concurrent subscriptions that a client may have.
    for (let n = 0; n < 1_050; n += 50)
      await Promise.all(
        Array.from({ length: 50 }, () =>
          expect(
            client.live("SELECT * FROM n.nothing").ready(),
          ).rejects.toMatchObject({ code: "NOT_FOUND" }),
        ),
      );
    const live = client.live("SELECT * FROM n.t");
    await live.ready();
    live.close();
  });

  test("end with an event that has the server's code", async () => {
    const events: SubscriptionEvent[] = [];
    await client.subscribe("n.nothing", (event) => events.push(event));
    await until(() => events.length > 0, "an event");
    expect(events).toMatchObject([
      { type: "error", code: "NOT_FOUND", error: { code: "NOT_FOUND" } },
    ]);
    expect(events[0]).toHaveProperty("message");
  });
});

test("a process exits after disconnect, even with rows that have yet to expire", async ({
  signal,
}) => {
  await client.query(
    "CREATE STREAM TABLE n.visits (page TEXT) WITH (TTL_SECONDS=3600)",
  );
  await client.query("INSERT INTO n.visits (page) VALUES ('home')");
  const program = `
    import { Auth, createClient } from "${join(import.meta.dirname, "../../dist/node.js")}";
    const auth = Auth.basic("${server.user}", "${server.password}");
    const client = createClient({ url: "${server.url}", auth });
    const live = client.live("SELECT page FROM n.visits");
    await live.ready();
    await client.disconnect();
    console.log(live.rows.length);`;
  const { stdout } = await promisify(execFile)(
    process.execPath,
    ["--input-type=module", "--eval", program],
    { signal },
  );
  expect(stdout).toBe("1\n");
});

describe("the error of a live query", () => {
  const errorOf = (sql: string) =>
    client
      .live(sql)
      .ready()
      .then(
        () => expect.unreachable(),
        (error) => error,
      );

  test("has the position of a syntax error, like that of a query", async () => {
    const sql = "SELECT id\nFROM n.t WHERE id = = 1";
    const { position } = await client.query(sql).catch((error) => error);
    expect(position).toMatchObject({ line: 2 });
    expect((await errorOf(sql)).position).toEqual(position);
  });

  test.each([
    "SELECT bodi FROM n.t",
    "SELECT id FROM n.t WHERE bodi = 'one'",
    "SELECT bodi, count(*) FROM n.t GROUP BY bodi",
  ])("has the hint of a query: %s", async (sql) => {
    const { hint } = await client.query(sql).catch((error) => error);
    expect(hint).toContain("body");
    expect((await errorOf(sql)).hint).toBe(hint);
  });
});
