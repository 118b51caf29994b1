// Tests `liveStore`, first against a model of its subscribers and rows.
// @tier slow
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { Auth, type KalamClient } from "../../dist/node.js";
import {
  type LiveQueryState,
  liveStore,
  type Store,
} from "../../dist/store.js";
import { clientFactories } from "../support/clients.js";
import { byForm } from "../support/form.js";
import { FaultyProxy } from "../support/proxy.js";
import { Random } from "../support/random.js";
import { TestServer } from "../support/server.js";

interface Note {
  id: number;
}

const PASSWORD = "Secret-123!";
const IN_ROOM = "SELECT id FROM notes WHERE room = $1 ORDER BY id";
const FIXED = "SELECT id FROM fixed WHERE id <= $1 ORDER BY id";

let server: TestServer;
const { connect, proxiedClient } = clientFactories(() => server);

beforeAll(async () => {
  server = await TestServer.start();
  server.shell(
    "-c",
    `CREATE NAMESPACE app;
    CREATE USER TABLE app.notes (id INT PRIMARY KEY, room INT);
    CREATE SHARED TABLE app.fixed (id INT PRIMARY KEY);
    INSERT INTO app.fixed VALUES (1), (2)`,
  );
});

afterAll(() => server.dispose());

const becomes = <T>(read: () => T) =>
  expect.poll(read, { timeout: 90_000, interval: 5 });
const ids = ({ rows }: LiveQueryState<Note>) => rows.map(({ id }) => id);
const summary = (state: LiveQueryState<Note>) =>
  `${state.status} ${ids(state)}`;

/** Subscribes until the test finishes or `end` is called, and records the states. */
function watch(store: Store<LiveQueryState<Note>>) {
  const states: LiveQueryState<Note>[] = [];
  const end = store.subscribe((state) => states.push(state));
  onTestFinished(end);
  const last = () => states.at(-1) as LiveQueryState<Note>;
  const reaches = (text: string) => becomes(() => summary(last())).toBe(text);
  return { states, end, last, reaches };
}

const fixed = (client: KalamClient, idMax: number, initialRows?: Note[]) =>
  liveStore<Note>(client, FIXED, [idMax], initialRows && { initialRows });

const seeds = Array.from({ length: byForm(3, 20, 200) }, (_, seed) => seed);

test.each(seeds)(
  "subscribers see their user's rows, through one subscription per query (seed %i)",
  async (seed) => {
    const random = new Random(seed);
    const root = connect();
    const users = [`ann${seed}`, `bob${seed}`];
    for (const name of users)
      await root.query(`CREATE USER ${name} WITH PASSWORD '${PASSWORD}'`);
    const proxy = new FaultyProxy(server.url);
    await proxy.start();
    onTestFinished(() => proxy.stop());
    let user = users[0] as string;
    const client = connect({
      url: proxy.url,
      auth: () => Auth.basic(user, PASSWORD),
    });
    await client.connect();

    const notes: { id: number; room: number; owner: string }[] = [];
    const stores = Array.from({ length: 8 }, (_, index) => {
      const room = index % 3;
      return { room, store: liveStore<Note>(client, IN_ROOM, [room]) };
    });
    const watchers: (ReturnType<typeof watch> & { room: number })[] = [];
    const remove = <T>(items: T[]) =>
      items.splice(random.below(items.length), 1)[0];
    let lastId = 0;

    const subscribe = () => {
      const { room, store } = random.pick(stores);
      watchers.push({ room, ...watch(store) });
    };
    const unsubscribe = () => remove(watchers)?.end();
    const insert = async () => {
      const row = { id: ++lastId, room: random.below(3) };
      const owner = random.pick(users);
      notes.push({ ...row, owner });
      await root.as(owner).insert("notes", row);
    };
    const deleteOne = async () => {
      const note = remove(notes);
      if (note) await root.as(note.owner).delete("notes", { id: note.id });
    };
    const switchUser = async () => {
      await client.disconnect();
      user = users.find((name) => name !== user) as string;
      // The first attempt can fail, because the sign-in may reuse a connection that was cut.
      const connected = new Promise<void>((done) => client.onConnect(done));
      await client.connect().catch(() => connected);
      const foreign = notes.filter(({ owner }) => owner !== user);
      for (const { store } of stores)
        for (const { id } of foreign)
          expect(ids(store.get())).not.toContain(id);
    };
    const check = async () => {
      for (const { room, reaches } of watchers) {
        const own = notes.filter((n) => n.owner === user && n.room === room);
        await reaches(`live ${own.map(({ id }) => id)}`);
      }
      const rooms = new Set(watchers.map(({ room }) => room));
      await becomes(() => client.getSubscriptionCount()).toBe(rooms.size);
    };
    const steps = [
      ...[subscribe, subscribe, subscribe, unsubscribe, unsubscribe],
      ...[insert, insert, insert, deleteOne, check, check],
      ...[switchUser, () => proxy.cut()],
    ];
    for (let step = 0; step < 80; step += 1) {
      // A synchronous step shares its microtask with the next one.
      const pending: unknown = random.pick(steps)();
      if (pending) await pending;
    }
    await check();
    for (const { end } of watchers.splice(0)) end();
    await check();
  },
);

test("120 equal stores use one subscription, and a late one has the rows immediately", async () => {
  const client = connect();
  const watchers = Array.from({ length: 120 }, () => watch(fixed(client, 2)));
  for (const { reaches } of watchers) await reaches("live 1,2");
  expect(client.getSubscriptionCount()).toBe(1);
  expect(fixed(client, 2).get()).toBe(watchers[0]?.last());
  expect(summary(fixed(connect(), 2).get())).toBe("loading ");
});

test("a subscriber that leaves immediately, as in Svelte's server rendering, starts no query", async () => {
  const client = connect();
  const live = vi.spyOn(client, "live");
  const { states, end } = watch(fixed(client, 2, [{ id: 7 }]));
  end();
  await watch(fixed(client, 1)).reaches("live 1");
  expect(states.map(summary)).toEqual(["loading 7"]);
  expect(live).toHaveBeenCalledOnce();
});

test("a subscriber that replaces another keeps the subscription", async () => {
  const client = connect();
  const first = watch(fixed(client, 2));
  await first.reaches("live 1,2");
  const [subscription] = client.getSubscriptions();
  first.end();
  const second = watch(fixed(client, 2));
  await client.sync();
  expect(second.states.map(summary)).toEqual(["live 1,2"]);
  expect(client.getSubscriptions()).toMatchObject([{ id: subscription?.id }]);
});

test("initial rows belong to their store, and do not return after it has loaded", async () => {
  const client = connect();
  const store = fixed(client, 2, [{ id: 7 }]);
  const [own, other] = [watch(store), watch(fixed(client, 2))];
  expect([own.last(), other.last()].map(summary)).toEqual([
    "loading 7",
    "loading ",
  ]);
  await own.reaches("live 1,2");
  own.end();
  other.end();
  await becomes(() => summary(store.get())).toBe("loading ");
});

test("null skips the query", async () => {
  const client = connect();
  const { states } = watch(
    liveStore<Note>(client, null, [], { initialRows: [{ id: 7 }] }),
  );
  await watch(fixed(client, 1)).reaches("live 1");
  expect(states).toEqual([
    { rows: [], status: "loading", error: undefined, isSkipped: true },
  ]);
  expect(client.getSubscriptionCount()).toBe(1);
});

test("a failed or closed query is not shared with later subscribers", async () => {
  const client = connect();
  const later = () => watch(liveStore<Note>(client, "SELECT id FROM later"));
  await later().reaches("failed ");
  await client.query(`CREATE SHARED TABLE later (id INT PRIMARY KEY);
    INSERT INTO later VALUES (1)`);
  await later().reaches("live 1");
  client.unsubscribeAll();
  await client.insert("later", { id: 2 });
  await later().reaches("live 1,2");
});

test("a listener that reads its store by subscribing, as Svelte's `get` does, still sees a failure", async () => {
  const store = liveStore<Note>(connect(), "SELECT id FROM nothing");
  let status = "";
  onTestFinished(
    store.subscribe((state) => {
      status = state.status;
      store.subscribe(() => {})();
    }),
  );
  await becomes(() => status).toBe("failed");
});

test("a query that has failed with its connection stays shared, and a new subscriber reconnects", async () => {
  const { remote, setOffline } = await proxiedClient();
  const first = watch(fixed(remote, 2));
  await first.reaches("live 1,2");
  remote.setAutoReconnect(false);
  setOffline(true);
  await first.reaches("failed 1,2");
  setOffline(false);
  await watch(fixed(remote, 2)).reaches("live 1,2");
  await first.reaches("live 1,2");
  expect(remote.getSubscriptionCount()).toBe(1);
});

test("a store keeps the parameters that it was created with", async () => {
  const wanted = [1];
  const sql = "SELECT id FROM fixed WHERE id = ANY($1)";
  const store = liveStore<Note>(connect(), sql, [wanted]);
  wanted[0] = 2;
  await watch(store).reaches("live 1");
});

test("a query with an optimistic function is not shared, and reports a client without offline mode", async () => {
  const client = connect();
  const live = vi.spyOn(client, "live");
  const optimistic = { table: "fixed", map: (row: Note) => row };
  const watchers = [1, 2].map(() =>
    watch(liveStore(client, FIXED, [2], { optimistic })),
  );
  for (const { reaches } of watchers) await reaches("failed ");
  expect(watchers[0]?.last().error?.code).toBe("INVALID_INPUT");
  expect(live).toHaveBeenCalledTimes(2);
});
