// Assembles an offline client from a client and its driver.
import { invalid } from "../build-statements.js";
import { type ClientParts, KalamClient } from "../client.js";
import type { Platform } from "../platform.js";
import { OfflineDriver } from "./driver.js";
import type { OfflineClient, OfflineOptions } from "./types.js";

/** Implements `createOfflineClient` for a platform. */
export async function openOfflineClient<D>(
  options: OfflineOptions,
  platform: Platform,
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
  driver.open(platform);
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
