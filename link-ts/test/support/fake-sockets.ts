// Fake WebSockets, for which the test plays the server.
import type { SocketConstructor } from "../../src/core-host.js";
import type { SocketLike } from "../../src/types.js";
import { until } from "./server.js";

interface Sent {
  type: string;
  token?: string;
  subscription?: { id: string; sql: string };
}

export class FakeSocket implements SocketLike {
  onopen: SocketLike["onopen"] = null;
  onclose: SocketLike["onclose"] = null;
  onmessage: SocketLike["onmessage"] = null;
  onerror: SocketLike["onerror"] = null;
  readonly url: string;
  readonly sent: Sent[] = [];

  constructor(url: string) {
    this.url = url;
  }

  send(text: string): void {
    this.sent.push(JSON.parse(text));
  }

  close(): void {}

  say(message: object): void {
    this.onmessage?.({ data: JSON.stringify(message) });
  }

  /** Opens the socket and accepts the credentials. */
  accept(): void {
    this.onopen?.({} as never);
    this.say({
      type: "auth_success",
      user_id: "alice",
      user: "alice",
      role: "user",
      protocol: {
        serialization: "json",
        compression: "none",
        features: ["resync", "auth_expiring", "pong", "seq"],
      },
    });
  }

  /** Opens the socket and rejects the credentials. */
  rejectCredentials(): void {
    this.onopen?.({} as never);
    this.say({ type: "auth_error", message: "no such token" });
  }

  /** Simulates a failed or lost connection. */
  cut(): void {
    this.onclose?.({ code: 1006, reason: "" });
  }

  /** Acknowledges the last subscription. */
  acknowledge(): void {
    this.say({
      type: "subscription_ack",
      subscription_id: this.#subscription,
      total_rows: 0,
      batch_control: control(0, true, null),
      schema: [
        { name: "id", data_type: "BigInt", index: 0, flags: ["pk", "nn"] },
      ],
      key: [{ name: "id", data_type: "BigInt" }],
    });
  }

  /** Sends a row to the last subscription, optionally completing its snapshot. */
  row(id: number, has_more: boolean): void {
    this.say({
      type: "initial_data_batch",
      subscription_id: this.#subscription,
      rows: [{ id: String(id), _seq: String(id) }],
      batch_control: control(id, has_more, id),
    });
  }

  get #subscription(): string | undefined {
    const subscribes = this.sent.filter(({ type }) => type === "subscribe");
    return subscribes.at(-1)?.subscription?.id;
  }
}

function control(
  batch_num: number,
  has_more: boolean,
  last_seq_id: number | null,
) {
  const more = batch_num === 0 ? "loading" : "loading_batch";
  return {
    batch_num,
    has_more,
    status: has_more ? more : "ready",
    last_seq_id,
  };
}

/** A fake WebSocket class, and the instances that a client has created. */
export class FakeSockets {
  readonly all: FakeSocket[] = [];
  readonly WebSocket: SocketConstructor;
  #taken = 0;

  constructor() {
    const { all } = this;
    this.WebSocket = class extends FakeSocket {
      constructor(url: string) {
        super(url);
        all.push(this);
      }
    };
  }

  /** Returns the next socket that the client opens, waiting for it if necessary. */
  async next(): Promise<FakeSocket> {
    const index = this.#taken;
    this.#taken += 1;
    await until(() => this.all.length > index, `socket ${index + 1}`);
    return this.all[index] as FakeSocket;
  }
}
