// The `kalam-link/offline` entry point. It has its own copy of the client, so an app does not load the main entry point too.
import type { RegisteredDatabase } from "kalam-link";
import { platform } from "../browser-platform.js";
import { invalid } from "../build-statements.js";
import { type ClientParts, KalamClient } from "../client.js";
import { OfflineDriver } from "../offline/driver.js";
import type { OfflineClient, OfflineOptions } from "../offline/types.js";

export { Auth } from "../auth.js";
export { BrowserSession } from "../browser-session.js";
export { KalamError } from "../errors.js";
export type {
  OfflineClient,
  OfflineOptions,
  OfflineStorage,
  Outbox,
  OutboxWrite,
  Patch,
  RejectedWrite,
  StoredWrite,
} from "../offline/types.js";
export { isPending } from "../pending-rows.js";

/**
 * Creates a client that stores its writes and the results of its live queries on the device. It needs no network. `D` is the
 * `Database` from `kalam gen ts`.
 *
 * @example
 * ```ts
 * const keys = { "chat.messages": ["id"] };
 * const offline = await createOfflineClient({ url, auth: Auth.jwt(await freshToken()), name: "chat", user: "alice", keys });
 * await offline.outbox.insert("chat.messages", { id: crypto.randomUUID(), body: "Hello" });
 * ```
 */
export async function createOfflineClient<D = RegisteredDatabase>(
  options: OfflineOptions,
): Promise<OfflineClient<D>> {
  if (!options.name || !options.user)
    throw invalid("an offline client needs `name` and `user`");
  if (!options.storage && !globalThis.indexedDB)
    throw invalid("this runtime has no IndexedDB, so set `storage`");
  let parts!: ClientParts;
  const client = new KalamClient(options, platform, (given) => {
    parts = given;
  });
  const driver = new OfflineDriver(options, parts);
  const closed = driver.closed.promise.then((error) => {
    client.unsubscribeAll();
    if (error) parts.connection.report(error);
    return client.disconnect();
  });
  driver.open();
  await driver.opened.promise;
  return Object.assign(client, {
    outbox: driver.outbox,
    close: () => {
      client.unsubscribeAll();
      driver.close();
      return closed;
    },
    erase: async ({ discardPending = false } = {}) => {
      await driver.erase(discardPending);
      await closed;
    },
  }) as never;
}
