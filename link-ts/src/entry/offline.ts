// The `kalam-link/offline` entry point. It has its own copy of the client, so an app does not load the main entry point too.
import type { RegisteredDatabase } from "kalam-link";
import { platform } from "../browser-platform.js";
import { openOfflineClient } from "../offline/open-client.js";
import type { OfflineClient, OfflineOptions } from "../offline/types.js";

export { Auth } from "../auth.js";
export { BrowserSession } from "../browser-session.js";
export { KalamError } from "../errors.js";
export {
  type SqliteDatabase,
  sqliteStorage,
} from "../offline/sqlite-storage.js";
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
export function createOfflineClient<D = RegisteredDatabase>(
  options: OfflineOptions,
): Promise<OfflineClient<D>> {
  return openOfflineClient(options, platform);
}
