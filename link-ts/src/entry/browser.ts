// The entry point for browsers, Web Workers and Service Workers.
import { platform } from "../browser-platform.js";
import { type ClientOptions, KalamClient } from "../client.js";
import type { RegisteredDatabase } from "../database-types.js";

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
export function createClient<D = RegisteredDatabase>(
  options: ClientOptions,
): KalamClient<D> {
  return new KalamClient<D>(options, platform);
}
