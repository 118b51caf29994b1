// The entry point for browsers, Web Workers and Service Workers.
import { platform } from "../browser-platform.js";
import { type ClientOptions, KalamClient } from "../client.js";

export * from "../index.js";

/**
 * Creates a client. It sends nothing until its first call. `D` is the `Database` from `kalam gen ts`.
 *
 * @example
 * ```ts
 * import { Auth, createClient } from "kalam-link";
 *
 * const client = createClient({ url: "http://localhost:8080", auth: Auth.basic("alice", "Secret123!") });
 * ```
 */
// biome-ignore lint/suspicious/noExplicitAny: without a schema, tables and rows are not checked.
export function createClient<D = any>(options: ClientOptions): KalamClient<D> {
  return new KalamClient<D>(options, platform);
}
