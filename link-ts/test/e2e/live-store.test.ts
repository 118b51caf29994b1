// Tests `liveStore`, first against a model of its subscribers and rows, and what stores and hooks show after a user change.
// @tier slow
import { Activity, createElement, useLayoutEffect } from "react";
import { act, create } from "react-test-renderer";
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { createApp, effectScope, ref } from "vue";
import { WebSocket } from "ws";
import {
  Auth,
  type KalamClient,
  type SocketConstructor,
} from "../../dist/node.js";
import { createOfflineClient } from "../../dist/offline.js";
import * as hooks from "../../dist/react.js";
import {
  type LiveQueryState,
  liveList,
  liveStore,
  type Store,
} from "../../dist/store.js";
import * as composables from "../../dist/vue.js";
import { clientFactories } from "../support/clients.js";
import { byForm } from "../support/form.js";
import { memoryStorage } from "../support/memory-storage.js";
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
    INSERT INTO app.fixed VALUES (1), (2);
    CREATE USER ada WITH PASSWORD '${PASSWORD}';
    CREATE USER eve WITH PASSWORD '${PASSWORD}';
    EXECUTE AS USER 'ada' (INSERT INTO app.notes VALUES (1, 0));
    EXECUTE AS USER 'eve' (INSERT INTO app.notes VALUES (2, 0))`,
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

test("a query waits for its table, and a closed query is not shared with later subscribers", async () => {
  const client = connect();
  const later = () => watch(liveStore<Note>(client, "SELECT id FROM later"));
  const early = later();
  await early.reaches("failed ");
  await client.query(`CREATE SHARED TABLE later (id INT PRIMARY KEY);
    INSERT INTO later VALUES (1)`);
  await early.reaches("live 1");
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

test("a query that the server closes loses its rows, and logs why", async () => {
  const log = vi.spyOn(console, "error").mockImplementation(() => {});
  onTestFinished(() => log.mockRestore());
  const client = connect();
  await client.query(`CREATE SHARED TABLE dropped (id INT PRIMARY KEY);
    INSERT INTO dropped VALUES (1)`);
  const watchers = [
    watch(liveStore<Note>(client, "SELECT id FROM dropped")),
    watch(liveList<Note>(client, { table: "dropped", by: "id" })),
  ];
  for (const { reaches } of watchers) await reaches("live 1");
  await client.query("DROP TABLE dropped");
  for (const { reaches, last } of watchers) {
    await reaches("failed ");
    expect(log).toHaveBeenCalledWith(expect.any(String), last().error);
  }
});

test("a query that a migration breaks recovers with its last step, also after a reconnect", async () => {
  const log = vi.spyOn(console, "error").mockImplementation(() => {});
  onTestFinished(() => log.mockRestore());
  const [root, client] = [connect(), connect()];
  await root.query(`CREATE SHARED TABLE migrated (id INT PRIMARY KEY, title TEXT);
    INSERT INTO migrated VALUES (1, 'a')`);
  const { reaches, last } = watch(
    liveStore<Note>(client, "SELECT id, title FROM migrated"),
  );
  await reaches("live 1");
  for (const [title, reconnects] of [
    ["ab", false],
    ["abb", true],
  ] as const) {
    await root.query(`ALTER TABLE migrated ADD title2 TEXT;
      UPDATE migrated SET title2 = title || 'b'; ALTER TABLE migrated DROP title`);
    await reaches("failed ");
    expect(last().error).toMatchObject({ code: "INVALID_SQL" });
    if (reconnects) await client.disconnect();
    await root.query("ALTER TABLE migrated RENAME title2 TO title");
    await client.connect();
    await reaches("live 1");
    expect(last()).toMatchObject({ rows: [{ title }], error: undefined });
  }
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

test("a store that failed to load the core starts again with the next connection", async () => {
  // A copy of the module has not loaded the core yet.
  vi.resetModules();
  const { createClient } = await import("../../dist/node.js");
  const client = createClient({
    url: server.url,
    auth: Auth.basic(server.user, server.password),
    namespace: "app",
  });
  onTestFinished(() => client.disconnect());
  const compile = vi
    .spyOn(WebAssembly, "compile")
    .mockRejectedValue(new Error("no core"));
  onTestFinished(() => compile.mockRestore());
  const { reaches } = watch(fixed(client, 2));
  await reaches("failed ");
  compile.mockRestore();
  await client.connect();
  await reaches("live 1,2");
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

const ABOVE = "SELECT id FROM notes WHERE id > $1";
const NOTES = { table: "notes", by: "id" } as const;

/** Returns a client of ada, who has note 1. eve has note 2. `meanwhile` runs while the client is disconnected. */
function switchingClient() {
  let user: string | undefined = "ada";
  const client = connect({
    auth: () => (user ? Auth.basic(user, PASSWORD) : Auth.none()),
  });
  const switchTo = async (
    next: string | undefined,
    meanwhile?: () => unknown,
  ) => {
    await client.disconnect();
    user = next;
    await meanwhile?.();
    await client.connect();
  };
  return { client, switchTo };
}

type UseRows = (min: number) => { rows: readonly Note[] }[];

function Probe({
  min,
  useRows,
  shown,
}: {
  min: number;
  useRows: UseRows;
  shown: string[];
}) {
  const lists = useRows(min).map(({ rows }) => rows.map(({ id }) => id));
  useLayoutEffect(() => void shown.push(lists.join("|")));
  return null;
}

/** Mounts a React component in an Activity. `shown` has the ids of each hook, each time the component was visible. */
function mountHooks(client: KalamClient, useRows: UseRows) {
  const shown: string[] = [];
  const tree = (min: number, mode: "visible" | "hidden") => {
    const activity = {
      mode,
      children: createElement(Probe, { min, useRows, shown }),
    };
    return createElement(
      hooks.KalamProvider,
      { client },
      createElement(Activity, activity),
    );
  };
  const renderer = create(tree(0, "visible"));
  onTestFinished(() => renderer.unmount());
  const render = async (
    min: number,
    mode: "visible" | "hidden" = "visible",
  ) => {
    vi.stubGlobal("IS_REACT_ACT_ENVIRONMENT", true);
    await act(async () => renderer.update(tree(min, mode)));
    vi.unstubAllGlobals();
  };
  const reaches = (text: string) => becomes(() => shown.at(-1)).toBe(text);
  return { shown, render, reaches };
}

test("useQuery runs again for the next user, even if the previous user never had a WebSocket", async () => {
  const { client, switchTo } = switchingClient();
  const { reaches } = mountHooks(client, (min) => [
    hooks.useQuery<Note>(ABOVE, [min]),
  ]);
  await reaches("1");
  await switchTo("eve");
  await reaches("2");
});

test.each(["visible", "hidden"] as const)(
  "React hooks that are %s during a user change never show the previous rows",
  async (mode) => {
    const { client, switchTo } = switchingClient();
    const initialRows = [{ id: 1 }];
    const { shown, render, reaches } = mountHooks(client, (min) => [
      hooks.useQuery<Note>(ABOVE, [0]),
      hooks.useLiveQuery<Note>(ABOVE, [-9]),
      hooks.useLiveQuery<Note>(ABOVE, [min], {
        initialRows,
        keepPrevious: true,
      }),
      hooks.useLiveList<Note>({
        ...NOTES,
        where: "id > $1",
        params: [min],
        initialRows,
      }),
    ]);
    await reaches("1|1|1|1");
    await switchTo("eve", () => render(-1, mode));
    shown.length = 0;
    await render(-1);
    await reaches("2|2|2|2");
    expect(shown.join()).not.toContain("1");
  },
);

test("Vue does not keep the previous user's rows for changed parameters", async () => {
  const { client, switchTo } = switchingClient();
  const [min, scope] = [ref(0), effectScope()];
  onTestFinished(() => scope.stop());
  const app = createApp({}).use(composables.kalamPlugin, client);
  const query = app.runWithContext(() =>
    scope.run(() =>
      composables.useLiveQuery<Note>(ABOVE, () => [min.value], {
        keepPrevious: true,
      }),
    ),
  );
  await becomes(() => query?.rows.value).toMatchObject([{ id: 1 }]);
  await switchTo("eve", () => min.value--);
  expect(query?.rows.value).toEqual([]);
  await becomes(() => query?.rows.value).toMatchObject([{ id: 2 }]);
});

test("Vue unwraps a ref among the parameters", async () => {
  const [min, scope] = [ref(0), effectScope()];
  onTestFinished(() => scope.stop());
  const app = createApp({}).use(composables.kalamPlugin, connect());
  const lists = app.runWithContext(() =>
    scope.run(() => [
      composables.useLiveQuery<Note>("SELECT id FROM fixed WHERE id > $1", [
        min,
      ]),
      composables.useLiveList<Note>({
        table: "fixed",
        by: "id",
        where: "id > $1",
        params: [min],
      }),
    ]),
  );
  const lengths = () => lists?.map(({ rows }) => rows.value.length);
  await becomes(lengths).toEqual([2, 2]);
  min.value = 1;
  await becomes(lengths).toEqual([1, 1]);
});

test("a sign-out discards the rows, also for later subscribers", async () => {
  const { client, switchTo } = switchingClient();
  const store = () => watch(liveStore<Note>(client, ABOVE, [0]));
  const watchers = [store(), watch(liveList<Note>(client, NOTES))];
  for (const { reaches } of watchers) await reaches("live 1");
  await expect(switchTo(undefined)).rejects.toMatchObject({ outcome: "final" });
  watchers.push(store());
  expect(watchers.flatMap(({ last }) => ids(last()))).toEqual([]);
  for (const { reaches } of watchers) await reaches("failed ");
  await switchTo("eve");
  for (const { reaches } of watchers) await reaches("live 2");
});

test("a list discards its rows if the user changes during a resync", async () => {
  const { client, switchTo } = switchingClient();
  const store = liveList<Note>(client, NOTES);
  await watch(store).reaches("live 1");
  const switched = new Promise<void>((resolve) => {
    const end = store.subscribe(({ status }) => {
      if (status !== "catching_up") return;
      end();
      resolve(switchTo("eve"));
    });
  });
  await connect().query("ALTER TABLE notes ADD COLUMN extra INT");
  await switched;
  expect(summary(store.get())).toBe("loading ");
  await watch(store).reaches("live 2");
});

test.each(["unsubscribeAll", "erase"] as const)(
  "%s fails stores and lists, and discards their rows",
  async (method) => {
    const client = await createOfflineClient({
      url: server.url,
      auth: Auth.basic("ada", PASSWORD),
      namespace: "app",
      name: method,
      user: "ada",
      storage: memoryStorage(),
      WebSocket: WebSocket as unknown as SocketConstructor,
    });
    onTestFinished(() => client.close());
    const watchers = [
      watch(liveStore<Note>(client, ABOVE, [0])),
      watch(liveList<Note>(client, NOTES)),
    ];
    for (const { reaches } of watchers) await reaches("live 1");
    await client[method]();
    for (const { last } of watchers)
      expect(last()).toMatchObject({
        status: "failed",
        rows: [],
        error: { code: "DISCONNECTED" },
      });
  },
);
