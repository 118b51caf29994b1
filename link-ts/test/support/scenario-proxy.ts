// An HTTP and WebSocket proxy that injects one fault into each write or COMMIT, until its list of faults is empty.
import { once } from "node:events";
import {
  createServer,
  type IncomingMessage,
  type ServerResponse,
} from "node:http";
import { type AddressInfo, connect } from "node:net";
import { text } from "node:stream/consumers";
import { WebSocket, WebSocketServer } from "ws";

/**
 * - `refuse`: Nothing listens on the port.
 * - `drop request`, `drop response`: The connection is closed before or after the server has run the request.
 * - `swallow request`, `swallow response`: Likewise, but the connection stays open.
 * - `hold request`: The request reaches the server together with the next one.
 * - `reject STATUS CODE`, `replace STATUS CODE`: The proxy responds before or after the server has run the request.
 *   Without a code, the response is an HTML page.
 */
export type Fault = string;

const failure = (code: string) => ({
  status: "error",
  results: [],
  took: 0,
  error: { code, message: "injected", details: null },
});

export class ScenarioProxy {
  readonly faults: Fault[];
  readonly #target: string;
  readonly #server = createServer((request, response) => {
    this.#relayRequest(request, response).catch(() => response.destroy());
  });
  readonly #sockets = new WebSocketServer({ server: this.#server });
  #release = () => {};
  url = "";

  constructor(target: string, faults: Fault[]) {
    this.#target = target;
    this.faults = [...faults];
    this.#sockets.on("connection", (client, request) =>
      this.#relaySocket(client, request.url),
    );
  }

  async start(): Promise<void> {
    await once(this.#server.listen(0, "127.0.0.1"), "listening");
    let { port } = this.#server.address() as AddressInfo;
    if (this.faults[0] === "refuse") {
      this.faults.shift();
      // The local port of a connection has no listener, and no other test can take it.
      const socket = connect({
        port,
        host: "127.0.0.1",
        localAddress: "127.0.0.1",
      });
      await once(
        socket.on("error", () => {}),
        "connect",
      );
      port = socket.localPort as number;
    }
    this.url = `http://127.0.0.1:${port}`;
  }

  stop(): void {
    for (const client of this.#sockets.clients) client.terminate();
    this.#server.closeAllConnections();
    this.#server.close();
  }

  #nextFault(request: string, mark: string) {
    const fault = (request.includes(mark) && this.faults.shift()) || "";
    const [action, status, code] = fault.split(" ");
    return { fault, action, status: Number(status), code };
  }

  async #relayRequest(request: IncomingMessage, response: ServerResponse) {
    const body = await text(request);
    const { fault, action, status, code } = this.#nextFault(body, "UPDATE");
    const inject = () =>
      void response
        .writeHead(status)
        .end(code ? JSON.stringify(failure(code)) : "<html></html>");
    this.#release();
    if (fault === "drop request") return void response.destroy();
    if (fault === "swallow request") return;
    if (action === "reject") return inject();
    if (fault === "hold request")
      await new Promise<void>((resolve) => {
        this.#release = resolve;
      });
    const { authorization = "" } = request.headers;
    const answer = await fetch(this.#target + request.url, {
      method: request.method ?? "GET",
      headers: { authorization, "content-type": "application/json" },
      body: body || null,
    });
    const content = await answer.text();
    if (fault === "drop response") return void response.destroy();
    if (fault === "swallow response") return;
    if (action === "replace") return inject();
    response.writeHead(answer.status).end(content);
  }

  #relaySocket(client: WebSocket, path = "") {
    const server = new WebSocket(this.#target.replace("http", "ws") + path);
    const opened = once(server, "open").catch(() => {});
    let pending: { id: unknown; code: string | undefined } | undefined;
    client.on("message", async (data) => {
      await opened;
      let message = String(data);
      const { fault, action, code } = this.#nextFault(message, '"COMMIT"');
      if (fault === "drop request") return client.terminate();
      if (fault) pending = { id: JSON.parse(message).id, code };
      if (action === "reject")
        message = message.replace('"COMMIT"', '"ROLLBACK"');
      server.send(message);
    });
    server.on("message", (data, binary) => {
      const result = binary ? {} : JSON.parse(String(data));
      if (!pending || result.id !== pending.id) client.send(data, { binary });
      else if (!pending.code) client.terminate();
      else client.send(JSON.stringify({ ...result, ...failure(pending.code) }));
    });
    for (const [one, other] of [
      [client, server],
      [server, client],
    ] as const)
      one.on("error", () => {}).on("close", () => other.terminate());
  }
}
