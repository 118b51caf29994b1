// A Redis client that only pipelines commands and parses their replies. It shows how much of a stack's cost is its client library.
import { once } from "node:events";
import { connect } from "node:net";

const INCOMPLETE = Symbol("incomplete");

class MinimalRedis {
  #socket;
  #output = "";
  #input = "";
  #position = 0;
  #waiting = [];

  constructor(socket) {
    this.#socket = socket;
    // The answers are ASCII, so a length in characters is also a length in bytes.
    socket.setEncoding("latin1").on("data", (data) => this.#receive(data));
  }

  xadd(...words) {
    return this.call(["XADD", ...words]);
  }

  xread(...words) {
    return this.call(["XREAD", ...words]);
  }

  /** Sends all commands of one turn of the event loop in one write. */
  call(words) {
    if (!this.#output)
      process.nextTick(() => {
        this.#socket.write(this.#output, "latin1");
        this.#output = "";
      });
    this.#output += `*${words.length}\r\n`;
    for (const word of words)
      this.#output += `$${String(word).length}\r\n${word}\r\n`;
    return new Promise((resolve) => this.#waiting.push(resolve));
  }

  #receive(data) {
    this.#input += data;
    let parsed = 0;
    this.#position = 0;
    for (
      let reply = this.#parse();
      reply !== INCOMPLETE;
      reply = this.#parse()
    ) {
      parsed = this.#position;
      this.#waiting.shift()(reply);
    }
    this.#input = this.#input.slice(parsed);
  }

  #parse() {
    const end = this.#input.indexOf("\r\n", this.#position);
    if (end < 0) return INCOMPLETE;
    const type = this.#input[this.#position];
    const line = this.#input.slice(this.#position + 1, end);
    this.#position = end + 2;
    if (type === "-") throw new Error(`Redis failed: ${line}`);
    if (type !== "$" && type !== "*") return line;
    const length = Number(line);
    if (length < 0) return null;
    if (type === "$") {
      this.#position += length + 2;
      if (this.#position > this.#input.length) return INCOMPLETE;
      return this.#input.slice(end + 2, this.#position - 2);
    }
    const items = [];
    while (items.length < length) {
      const item = this.#parse();
      if (item === INCOMPLETE) return INCOMPLETE;
      items.push(item);
    }
    return items;
  }
}

export async function connectMinimalRedis(url) {
  const { hostname, port, password } = new URL(url);
  const socket = connect({ host: hostname, port, noDelay: true });
  await once(socket, "connect");
  const redis = new MinimalRedis(socket);
  await redis.call(["AUTH", password]);
  return redis;
}
