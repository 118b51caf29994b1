// The entry point for Node.
import packed from "virtual:core";
import { type ClientOptions, KalamClient } from "../client.js";
import type { SocketConstructor } from "../core-host.js";
import type { RegisteredDatabase } from "../database-types.js";
import { KalamError } from "../errors.js";
import { globalSocket, type Platform, unpack } from "../platform.js";

export * from "../index.js";

const platform: Platform = {
  loadModule: () => unpack(packed),
  closesIdleSocket: true,
  streamsUploads: true,
  loadSocket: () => globalSocket() ?? packageSocket(),
};

/** Loads the `ws` package, because Node has no built-in WebSocket before version 22. */
async function packageSocket(): Promise<SocketConstructor> {
  try {
    const { WebSocket } = await import("ws");
    return WebSocket as unknown as SocketConstructor;
  } catch (cause) {
    throw new KalamError({
      code: "UNSUPPORTED",
      message: "this Node version has no WebSocket, and `ws` is not installed",
      hint: "npm install ws",
      cause,
    });
  }
}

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
