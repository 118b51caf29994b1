// A TCP proxy that simulates network failures: dropped connections, black holes and refused connections.
import {
  type AddressInfo,
  connect,
  createServer,
  type Server,
  type Socket,
} from "node:net";

export class FaultyProxy {
  readonly #target: URL;
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  /** Whether new connections are closed immediately. */
  isRefusing = false;
  /** The next response that contains this text is dropped, together with its connection. */
  dropResponseWith: string | undefined;
  /** The maximum random delay of each chunk. A connection's chunks stay in order. */
  jitterMs = 0;
  /** The bytes that the clients and the server have sent. */
  readonly sent = { clients: 0, server: 0 };
  #isSilent = false;
  url = "";

  constructor(target: string) {
    this.#target = new URL(target);
    this.#server = createServer((downstream) => this.#join(downstream));
  }

  /** The bytes that the proxy has received, in both directions. */
  get bytes(): number {
    return this.sent.clients + this.sent.server;
  }

  async start(): Promise<void> {
    await new Promise<void>((resolve) =>
      this.#server.listen(0, "127.0.0.1", resolve),
    );
    this.url = `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  async stop(): Promise<void> {
    this.cut();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  /** Drops all connections without a close handshake. */
  cut(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  setOffline(isOffline: boolean): void {
    this.isRefusing = isOffline;
    if (isOffline) this.cut();
  }

  /** Starts or stops silently discarding all traffic. */
  silence(on: boolean): void {
    this.#isSilent = on;
    for (const socket of this.#sockets)
      if (on) socket.pause();
      else socket.resume();
  }

  /** Makes the open connections silent for good, as a NAT does that has forgotten them. New connections work. */
  forget(lost: "both directions" | "responses"): void {
    for (const socket of this.#sockets)
      if (
        lost === "both directions" ||
        socket.remotePort === Number(this.#target.port)
      )
        socket.pause();
  }

  #join(downstream: Socket): void {
    if (this.isRefusing) {
      downstream.destroy();
      return;
    }
    const upstream = connect(Number(this.#target.port), this.#target.hostname);
    for (const [from, to] of [
      [downstream, upstream],
      [upstream, downstream],
    ] as const) {
      this.#sockets.add(from);
      from.setNoDelay(true);
      from.on("data", (chunk) => {
        this.sent[from === upstream ? "server" : "clients"] += chunk.length;
        const lost = this.dropResponseWith;
        if (from === upstream && lost !== undefined && chunk.includes(lost)) {
          this.dropResponseWith = undefined;
          from.destroy();
        } else if (this.jitterMs > 0) {
          from.pause();
          setTimeout(() => {
            to.write(chunk);
            from.resume();
          }, Math.random() * this.jitterMs);
        } else to.write(chunk);
      });
      from.on("error", () => {});
      from.on("close", () => {
        this.#sockets.delete(from);
        to.destroy();
      });
      if (this.#isSilent) from.pause();
    }
  }
}
