// Tests what a session keeps and deletes on a device that has neither IndexedDB nor `crypto`.
import { readFileSync } from "node:fs";
import { expect, onTestFinished, test, vi } from "vitest";
import { AccountSession } from "../../src/accounts.js";
import { Http } from "../../src/http.js";
import { openOfflineClient } from "../../src/offline/open-client.js";
import { sqliteStorage } from "../../src/offline/sqlite-storage.js";
import { newRequestId } from "../../src/request-id.js";
import { openSqlite, sqliteFile } from "../support/sqlite.js";

// The offline bundle replaces the core in the same way.
vi.mock(
  "../../wasm/kalam_link_wasm.js",
  () => import("../../wasm/offline/kalam_link_wasm.js"),
);

const url = "http://kalam.invalid";

/** A fake server that signs everyone in as alice, and records the retry keys. */
function fakeServer(signature = "signature") {
  const retryKeys: string[] = [];
  const fetch = async (_: unknown, request?: RequestInit) => {
    const { retry_key } = JSON.parse(String(request?.body ?? "{}"));
    if (retry_key) retryKeys.push(retry_key);
    return Response.json({
      access_token: `e30.e30.${signature}${retryKeys.length}`,
      refresh_token: "refresh",
      user: { id: "alice", role: "user", email: null },
    });
  };
  return { fetch, retryKeys };
}

test("a retry key differs between sessions even if `Math.random` and the time repeat", async () => {
  vi.stubGlobal("crypto", undefined);
  vi.spyOn(Math, "random").mockReturnValue(0);
  vi.spyOn(Date, "now").mockReturnValue(0);
  onTestFinished(() => void vi.unstubAllGlobals().restoreAllMocks());
  const keys: string[] = [];
  for (const signature of ["first", "second"]) {
    const { fetch, retryKeys } = fakeServer(signature);
    const http = new Http([url], fetch);
    await http.refresh((await http.login("alice", "")).refresh_token);
    const session = new AccountSession({ url, fetch });
    await session.signInAsGuest();
    await session.authOf("alice")();
    keys.push(...retryKeys);
  }
  expect(new Set(keys).size).toBe(4);
  vi.stubGlobal("expo", { uuidv4: () => "from Expo" });
  expect(newRequestId()).toBe("from Expo");
});

/** Opens and closes an offline client, and leaves a result and a pending write in its storage. */
async function closedClient() {
  const { fetch } = fakeServer();
  const session = new AccountSession({ url, fetch });
  const { id: user } = await session.signInAsGuest();
  const storage = sqliteStorage(openSqlite(sqliteFile()));
  const wasm = new URL(
    "../../wasm/offline/kalam_link_wasm_bg.wasm",
    import.meta.url,
  );
  const client = await openOfflineClient(
    {
      url,
      fetch,
      WebSocket: SilentSocket as never,
      auth: session.authOf(user),
      name: "app",
      user,
      storage,
    },
    { loadModule: () => WebAssembly.compile(readFileSync(wasm)) },
  );
  await client.close();
  const left = ["committed/1", "index/q", "pending/2", "result/q"];
  await storage.commit(
    [],
    left.map((key) => [key, "{}"]),
    [],
  );
  const keys = async () => (await storage.scan("")).map(([key]) => key);
  const data = async () => (await keys()).filter((key) => left.includes(key));
  return { session, storage, left, keys, data };
}

class SilentSocket {
  send() {}
  close() {}
}

test("a sign-out deletes the results of a closed client, and keeps its writes", async () => {
  const { session, data } = await closedClient();
  await session.signOut();
  await expect.poll(data).toEqual(["pending/2"]);
  await session.signInAsGuest();
  await session.deleteAccount();
  await expect.poll(data).toEqual([]);
});

test("deleting the account empties the storage of a closed client", async () => {
  const { session, keys } = await closedClient();
  await session.deleteAccount();
  await expect.poll(keys).toEqual([]);
});

test("a session leaves a storage alone that another client has taken over", async () => {
  const { session, storage, left, data } = await closedClient();
  await storage.commit([], [["outbox/identity", "another"]], []);
  const commit = vi.spyOn(storage, "commit");
  await session.deleteAccount();
  await vi.waitFor(() => expect(commit).toHaveResolved());
  expect(await data()).toEqual(left);
});
