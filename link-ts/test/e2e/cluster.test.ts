// A client with the URLs of three real nodes, which are restarted, killed and paused while it works.
// @tier slow
import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, beforeAll, beforeEach, expect, test } from "vitest";
import { Auth } from "../../dist/node.js";
import { clientFactories } from "../support/clients.js";
import { TestCluster } from "../support/cluster.js";
import { type TestServer, until } from "../support/server.js";

// Tokens expire during the tests, so that refreshes fail over too.
const cluster = new TestCluster({ KALAMDB_JWT_ACCESS_SECONDS: "4" });
const { connect } = clientFactories(() => cluster.nodes[0]);

beforeAll(async () => {
  await cluster.start();
  cluster.nodes[0].shell("-c", "CREATE NAMESPACE app");
});
beforeEach(() => cluster.start());
afterAll(() => cluster.dispose());

/**
 * Keeps writing through `first` while `disrupt` runs, and checks that no call fails, that every write is applied once,
 * and that a subscription and a consumer receive every write.
 */
async function check(
  table: string,
  first: TestServer,
  disrupt: (progress: () => Promise<void>) => Promise<void>,
): Promise<void> {
  let rejectedRefreshes = 0;
  const client = connect({
    url: cluster.urlsFrom(first),
    fetch: async (url, init) => {
      const response = await fetch(url, init);
      if (response.status === 401 && String(url).endsWith("/refresh"))
        rejectedRefreshes += 1;
      return response;
    },
  });
  await client.query(`
    CREATE TABLE ${table} (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), n INT) WITH (TYPE='SHARED');
    CREATE TOPIC ${table}_added;
    ALTER TOPIC ${table}_added ADD SOURCE ${table} ON INSERT`);
  const followed: number[] = [];
  await client.subscribe<{ n: number }>(table, (event) => {
    if (event.type === "change" || event.type === "initial_data_batch")
      followed.push(...(event.rows ?? []).map(({ n }) => n));
  });
  const consumed = new Set<number>();
  const stop = new AbortController();
  const consuming = client.consume<{ n: number }>(
    `${table}_added`,
    { group: "workers", signal: stop.signal },
    ({ row }) => void consumed.add(row.n),
  );
  const written: number[] = [];
  let isWriting = true;
  const writing = (async () => {
    while (isWriting) {
      const n = written.length;
      await client.insert(table, { n });
      expect(await client.queryOne(`SELECT max(n) AS n FROM ${table}`)).toEqual(
        { n },
      );
      written.push(n);
      // A long backlog would make the test wait for the consumer.
      if (n > consumed.size + 20) await sleep(200);
    }
  })();
  const progress = () => {
    const goal = written.length + 3;
    return until(() => followed.length >= goal, "more rows");
  };
  const disrupting = progress()
    .then(() => disrupt(progress))
    .then(progress)
    .finally(() => {
      isWriting = false;
    });
  await Promise.all([writing, disrupting]);

  const stored = await client.query(`SELECT n FROM ${table} ORDER BY n`);
  expect(stored.results[0]?.rows?.flat()).toEqual(written);
  await until(() => followed.length >= written.length, "all changes");
  expect(followed).toEqual(written);
  await until(() => consumed.size === written.length, "all messages");
  stop.abort();
  await consuming;
  expect(rejectedRefreshes).toBe(0);
}

test("a rolling restart fails no call", async () => {
  await check("restarted", cluster.nodes[0], async (progress) => {
    for (const node of cluster.nodes) {
      await node.stop();
      await progress();
      await node.start();
    }
  });
});

test("the client continues when the leader is killed", async () => {
  const leader = await cluster.leader();
  await check("killed", leader, () => leader.stop("SIGKILL"));
});

test("the client leaves a leader that hangs", async () => {
  const leader = await cluster.leader();
  try {
    await check("paused", leader, async () => {
      leader.signal("SIGSTOP");
      // A new client signs in and changes the schema without waiting for the paused node.
      await connect({ url: cluster.urlsFrom(leader) }).query(
        "CREATE TABLE later (id INT PRIMARY KEY) WITH (TYPE='SHARED')",
      );
    });
  } finally {
    leader.signal("SIGCONT");
  }
});

test("a refresh whose response is lost keeps the session", async () => {
  const [first] = cluster.nodes;
  const statuses: string[] = [];
  const client = connect({
    url: cluster.urlsFrom(first),
    auth: Auth.basic(first.user, first.password),
    fetch: async (url, init) => {
      const response = await fetch(url, init);
      const [, route] = String(url).split("/auth/");
      if (!route || response.status === 503) return response;
      statuses.push(`${route} ${response.status}`);
      if (statuses.length === 2) throw new TypeError("the response is lost");
      return response;
    },
  });
  await until(async () => {
    await client.query("SELECT 1", [], { maxStalenessMs: 1_000 });
    return statuses.length > 2;
  }, "a refresh");
  expect(statuses).toEqual(["login 200", "refresh 200", "refresh 200"]);
});
