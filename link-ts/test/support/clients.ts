// Creates clients that sign in as the test server's administrator and disconnect when the test finishes.
import { onTestFinished } from "vitest";
import {
  Auth,
  type ClientOptions,
  createClient,
  type KalamClient,
} from "../../dist/node.js";
import { FaultyProxy } from "./proxy.js";
import type { TestServer } from "./server.js";

/** Returns functions that create clients for the namespace `app`. They call `getServer` late, after `beforeAll`. */
export function clientFactories(getServer: () => TestServer) {
  function connect(options: Partial<ClientOptions> = {}): KalamClient {
    const server = getServer();
    const client = createClient({
      url: server.url,
      auth: Auth.basic(server.user, server.password),
      namespace: "app",
      reconnect: { delayFirstMs: 20, delayMaxMs: 100 },
      ...options,
    });
    onTestFinished(() => client.disconnect());
    return client;
  }

  /** A client whose network the test switches off and on. */
  async function proxiedClient() {
    const proxy = new FaultyProxy(getServer().url);
    await proxy.start();
    onTestFinished(() => proxy.stop());
    const setOffline = (isOffline: boolean) => proxy.setOffline(isOffline);
    return { remote: connect({ url: proxy.url }), proxy, setOffline };
  }

  return { connect, proxiedClient };
}
