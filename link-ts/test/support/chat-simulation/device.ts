// A simulated device: one mounted chat, a client for each user, and a network that fails on demand.
import { Chat } from "@ai-sdk/react";
import { generateId, type UIMessage } from "ai";
import { Auth, createClient, type KalamClient } from "kalam-link";
import {
  type ChatTransportOptions,
  chatKeys,
  KalamChatTransport,
} from "kalam-link/ai";
import { createOfflineClient, type Outbox } from "kalam-link/offline";
import { onTestFinished } from "vitest";
import { WebSocket } from "ws";
import { type MountedChat, mount, PASSWORD } from "../ai-chat.js";
import { memoryStorage } from "../memory-storage.js";
import { FaultyProxy } from "../proxy.js";

export const USERS = ["ada", "ben"] as const;
export type User = (typeof USERS)[number];

/** A `stale` device can send requests, but its WebSocket is down. */
export type Network = "online" | "stale" | "offline";

/** A route whose session belongs to `user`. */
export type Route = (request: Request, user: User) => Promise<Response>;

type DeviceOptions = ChatTransportOptions & {
  hasOutbox: boolean;
  values?: "encoded" | "decoded";
  route?: Route | undefined;
};

export class Device {
  readonly name: string;
  user: User = "ada";
  network: Network = "online";
  /** The number of writes that have failed, committed or entered the outbox. */
  writes = 0;
  /** Whether the response to the next write is lost after its commit. */
  losesResponse = false;
  /** Whether the next tool result continues its answer. */
  continues = false;
  /** The id of the next message that the AI SDK creates. */
  nextId: string | undefined;
  /** The number of times that the device has loaded its page, after a mount or a reconnection. */
  loads = 0;
  hook!: MountedChat;
  readonly #id: string;
  readonly #proxy: FaultyProxy;
  readonly #clients = new Map<User, KalamClient & { outbox?: Outbox }>();
  readonly #transports = new Map<User, KalamChatTransport>();
  #httpBytes = 0;

  private constructor(name: string, id: string, proxy: FaultyProxy) {
    this.name = name;
    this.#id = id;
    this.#proxy = proxy;
  }

  static async start(
    name: string,
    id: string,
    url: string,
    { hasOutbox, values = "encoded", route, ...options }: DeviceOptions,
  ): Promise<Device> {
    const proxy = new FaultyProxy(url);
    await proxy.start();
    onTestFinished(() => proxy.stop());
    const device = new Device(name, id, proxy);
    for (const user of USERS) {
      const client = await device.#connect(url, user, hasOutbox, values);
      device.#clients.set(user, client);
      const routing = route && device.#routing(route, user);
      device.#transports.set(
        user,
        new KalamChatTransport(client, { ...options, ...routing }),
      );
    }
    device.reload([]);
    return device;
  }

  get chat(): Chat<UIMessage> {
    return this.hook.chat;
  }

  get client(): KalamClient & { outbox?: Outbox } {
    return this.#clients.get(this.user) as KalamClient;
  }

  /** The bytes of the WebSockets, and of the HTTP bodies. */
  get bytes(): number {
    return this.#proxy.bytes + this.#httpBytes;
  }

  setNetwork(network: Network): void {
    if (network === "online") this.loads += 1;
    this.network = network;
    this.#proxy.setOffline(network !== "online");
  }

  /** Waits until the outboxes of all users are empty. */
  async flush(): Promise<void> {
    for (const { outbox } of this.#clients.values()) await outbox?.flush();
  }

  /** Mounts a new chat with initial messages. */
  reload(messages: UIMessage[]): void {
    this.hook?.unmount();
    this.loads += 1;
    const chat = new Chat({
      id: this.#id,
      messages,
      generateId: () => {
        const id = this.nextId ?? generateId();
        this.nextId = undefined;
        return id;
      },
      // Like `useChat`, the chat uses the transport of the latest render.
      transport: {
        sendMessages: (options) => this.#transport().sendMessages(options),
        reconnectToStream: async () => null,
      },
      sendAutomaticallyWhen: () => {
        const { continues } = this;
        this.continues = false;
        return continues;
      },
    });
    this.hook = mount(chat, this.#transport());
  }

  /** Signs the other user in, while the chat stays mounted. */
  switchUser(): void {
    this.hook.unmount();
    this.user = this.user === "ada" ? "ben" : "ada";
    this.hook = mount(this.chat, this.#transport());
  }

  #transport(): KalamChatTransport {
    return this.#transports.get(this.user) as KalamChatTransport;
  }

  #routing(route: Route, user: User): ChatTransportOptions {
    return {
      api: "http://app.invalid/api/chat",
      // This is shorter than a heartbeat's interval, so running answers are also posted again.
      repostMs: 100,
      fetch: async (url, init) => {
        if (this.network === "offline") throw new TypeError("fetch failed");
        return route(new Request(url, init), user);
      },
    };
  }

  async #connect(
    url: string,
    user: User,
    hasOutbox: boolean,
    values: "encoded" | "decoded",
  ) {
    const options = {
      values,
      url: this.#proxy.url,
      auth: Auth.basic(user, PASSWORD),
      reconnect: { delayFirstMs: 5, delayMaxMs: 40 },
      fetch: (async (target, init) => {
        if (this.network === "offline") throw new TypeError("fetch failed");
        const direct = String(target).replace(this.#proxy.url, url);
        const response = await fetch(direct, init);
        const { byteLength } = await response.clone().arrayBuffer();
        this.#httpBytes += String(init?.body).length + byteLength;
        if (!this.losesResponse || !String(init?.body).includes("ai.messages"))
          return response;
        this.losesResponse = false;
        throw new TypeError("fetch failed");
      }) as typeof fetch,
    };
    if (!hasOutbox) {
      const client = createClient(options);
      onTestFinished(() => client.disconnect());
      this.#countWrites(client);
      return client;
    }
    const client = await createOfflineClient({
      ...options,
      name: `${this.#id}-${this.name}`,
      user,
      keys: chatKeys,
      storage: memoryStorage(),
      WebSocket: WebSocket as never,
    });
    onTestFinished(() => client.close());
    this.#countWrites(client.outbox);
    return client;
  }

  #countWrites(writer: { transaction(...args: never[]): Promise<unknown> }) {
    const transaction = writer.transaction.bind(writer);
    writer.transaction = (...args) =>
      transaction(...args).finally(() => {
        this.writes += 1;
      });
  }
}
