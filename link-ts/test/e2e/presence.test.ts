import { afterAll, beforeAll, expect, test } from "vitest";
import { Auth, type KalamError, type Row } from "../../dist/node.js";
import { clientFactories } from "../support/clients.js";
import { TestServer, until } from "../support/server.js";

let server: TestServer;

beforeAll(async () => {
  server = await TestServer.start();
  server.shell("-c", "CREATE NAMESPACE app");
});

afterAll(() => server.dispose());

const { connect, proxiedClient } = clientFactories(() => server);

test("a presence row is removed when its socket or server goes down, and is restored", async () => {
  const [client, { remote, setOffline }] = [connect(), await proxiedClient()];
  await client.query(
    "CREATE STREAM TABLE online (name TEXT) WITH (TTL_SECONDS=3600, ON_DISCONNECT='DELETE')",
  );
  await expect(client.insert("online", { name: "x" })).rejects.toMatchObject({
    code: "UNSUPPORTED",
  });
  const live = client.live("SELECT name FROM online ORDER BY name");
  const shows = (names: string) =>
    until(
      () =>
        live.status === "live" &&
        live.rows.map(({ name }) => name).join() === names,
      names,
    );
  const here = client.presence("online", { name: "a" });
  const remotePresence = remote.presence("online", { name: "b" });
  await shows("a,b");
  remotePresence.set({ name: "c" });
  await shows("a,c");
  setOffline(true);
  await shows("a");
  setOffline(false);
  await shows("a,c");
  await server.stop("SIGKILL");
  setOffline(true);
  await server.start();
  await shows("a");
  here.close();
  await shows("");
  const error = await new Promise<KalamError>((onError) =>
    client.presence("online", { nothing: 1 }, { onError }),
  );
  expect(error.message).toContain("nothing");
  await until(
    () => client.getSubscriptionCount() === 1,
    "their subscriptions to close",
  );
});

test("presence is renewed beyond the TTL", async () => {
  const client = connect();
  await client.query(
    "CREATE STREAM TABLE brief (name TEXT) WITH (TTL_SECONDS=1, ON_DISCONNECT='DELETE')",
  );
  const written: Row[] = [];
  await client.follow("SELECT * FROM brief", ({ rows }) =>
    written.push(...rows),
  );
  client.presence("brief", { name: "a" });
  await until(() => written.length > 3, "three renewals");
  expect(written[3]).toMatchObject({ name: "a" });
});

test("presence reports that no policy allows it to delete its old row", async () => {
  await connect().query(`CREATE USER 'ghost' WITH PASSWORD 'Ghost-secret-123' ROLE 'user';
    CREATE STREAM TABLE pointers (x INT) WITH (TTL_SECONDS=3600, ACCESS_LEVEL='PUBLIC', ON_DISCONNECT='DELETE');
    CREATE POLICY reads ON pointers FOR SELECT USING (true);
    CREATE POLICY writes ON pointers FOR INSERT WITH CHECK (true)`);
  const client = connect({ auth: Auth.basic("ghost", "Ghost-secret-123") });
  const errors: KalamError[] = [];
  const presence = client.presence(
    "pointers",
    { x: 1 },
    { onError: (error) => errors.push(error) },
  );
  const live = client.live("SELECT x FROM pointers");
  await until(() => live.rows.length === 1, "the first row");
  presence.set({ x: 2 });
  await until(() => errors.length > 0, "the error");
  expect(errors).toMatchObject([{ code: "PERMISSION_DENIED" }]);
});
