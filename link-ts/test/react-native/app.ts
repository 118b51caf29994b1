// The app that runs in Hermes. The test calls its actions.
import "./runtime.js";
import {
  Auth,
  createClient,
  type KalamClient,
  KalamError,
  type LiveQuery,
} from "kalam-link";
import { AccountSession } from "kalam-link/accounts";
import {
  createOfflineClient,
  isPending,
  type OfflineClient,
  sqliteStorage,
} from "kalam-link/offline";
import { KalamProvider, useLiveQuery } from "kalam-link/react";
import { liveList } from "kalam-link/store";
import { createElement } from "react";
import { create } from "react-test-renderer";
import { listeners } from "./app-state.js";
import { ask, serve } from "./runtime.js";

let client: KalamClient;
let live: LiveQuery;
let read: () => unknown;

const storage = sqliteStorage({
  runAsync: (sql, params) => ask("sqlite", sql, params),
  getAllAsync: (sql, params) => ask("sqlite", sql, params),
});

const signIn = (url: string, password: string, delayMs = 20) => ({
  url,
  auth: Auth.basic("root", password),
  namespace: "app",
  reconnect: { delayFirstMs: delayMs, delayMaxMs: delayMs },
});

const Notes = ({ sql }: { sql: string }) =>
  useLiveQuery(sql)
    .rows.map(({ body }) => body)
    .join();

serve({
  connect: (url: string, password: string, delayMs?: number) => {
    client = createClient(signIn(url, password, delayMs));
  },
  connectAsGuest: async (url: string) => {
    const session = new AccountSession({ url });
    const { id } = await session.signInAsGuest();
    client = createClient({ url, namespace: "app", auth: session.authOf(id) });
    return id;
  },
  connectOffline: async (url: string, password: string) => {
    client = await createOfflineClient({
      ...signIn(url, password),
      name: "notes",
      user: "root",
      keys: { "app.notes": ["id"] },
      storage,
    });
  },
  query: async (sql: string, params?: unknown[]) =>
    (await client.query(sql, params)).rows(),
  typesOf: async (sql: string) =>
    Object.values((await client.queryOne(sql)) ?? {}).map(
      (value) =>
        `${Object(value).constructor.name} ${value instanceof Date ? value.toISOString() : value}`,
    ),
  codeOf: (sql: string) =>
    client
      .query(sql)
      .catch((error) => error instanceof KalamError && error.code),
  stream: (id: number, pieces: string[]) =>
    client.streamInto("notes", { id }, "body", pieces),
  store: async (id: number, body: string) => {
    await (client as OfflineClient).outbox.insert("app.notes", { id, body });
  },
  flush: () => (client as OfflineClient).outbox.flush(),
  live: (sql: string, table?: string) => {
    live = client.live(
      sql,
      [],
      table ? { optimistic: { table, map: (row) => row } } : {},
    );
    read = () =>
      live.rows.map((row) =>
        isPending(row) ? `pending ${row.body}` : row.body,
      );
  },
  list: () => {
    const list = liveList<{ id: number; body: string }>(client, {
      table: "notes",
      by: "id",
    });
    list.subscribe(() => {});
    read = () => list.get().rows.map(({ body }) => body);
  },
  render: (sql: string) => {
    const app = create(
      createElement(KalamProvider, { client }, createElement(Notes, { sql })),
    );
    read = () => app.toJSON();
  },
  read: () => read(),
  storedResults: () => storage.scan("result/"),
  attempts: () => client.getReconnectAttempts(),
  status: () => live.status,
  setAppState: (state: string) => {
    for (const listener of listeners) listener(state);
  },
  globals: () => Object.getOwnPropertyNames(globalThis),
});
