// The two ways to run the simulation's handler. Both run in the test's process, and can be killed.
import { Auth, createClient, type KalamClient } from "kalam-link";
import { answerChats, answerRequest, type ChatHandler } from "kalam-link/ai";
import { PASSWORD } from "../ai-chat.js";
import type { Route } from "./device.js";

export interface Runner {
  route?: Route;
  /** Cuts the running attempts off from the server, and lets a successor take them over. */
  kill(): Promise<void>;
  stop(): Promise<void>;
}

const auth = Auth.basic("worker", PASSWORD);
const onError = () => {};

export function startWorker(url: string, handler: ChatHandler): Runner {
  function start() {
    const [service, stopping] = [
      createClient({ url, auth }),
      new AbortController(),
    ];
    const running = answerChats(
      service,
      { signal: stopping.signal, onError },
      handler,
    );
    return async () => {
      stopping.abort();
      // An endless answer ends only with the connection.
      await Promise.allSettled([service.disconnect(), running]);
    };
  }
  let stop = start();
  return {
    async kill() {
      await stop();
      stop = start();
    },
    stop: () => stop(),
  };
}

/** A killed route is frozen, as on a serverless platform. It thaws once its answer has been taken over, and tries to continue. */
export function startRoute(url: string, handler: ChatHandler): Runner {
  const services: KalamClient[] = [];
  function start() {
    let frozen: Promise<void> | undefined;
    const service = createClient({
      url,
      auth,
      // The worker has the default.
      values: "decoded",
      fetch: async (...request) => {
        await frozen;
        return fetch(...request);
      },
    });
    services.push(service);
    const freeze = () => {
      let thaw = () => {};
      frozen = new Promise((resolve) => {
        thaw = resolve;
      });
      return thaw;
    };
    return { service, freeze };
  }
  let current = start();
  let thaw: (() => void) | undefined;
  return {
    // A lease expires only for the one request that takes over, so that a busy machine causes no other takeover.
    async route(request, user) {
      const own = thaw;
      thaw = undefined;
      const options = {
        service: current.service,
        user,
        leaseMs: own ? 0 : 600_000,
        onError,
      };
      const response = await answerRequest(request, options, handler);
      if (response.status === 200) own?.();
      else thaw ??= own;
      return response;
    },
    async kill() {
      thaw = current.freeze();
      current = start();
    },
    async stop() {
      await Promise.all(services.map((service) => service.disconnect()));
    },
  };
}
