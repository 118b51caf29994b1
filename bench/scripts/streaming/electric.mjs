// Minimal clients for Electric's stream server, which has one stream of JSON strings per answer.
import { once } from "node:events";
import { request } from "node:http";
import { connect } from "node:net";

const END_OF_HEAD = "\r\n\r\n";

/** Returns a function that appends to a stream on its own connection. It avoids `node:http`, whose requests are expensive. */
export function connectAppender(url) {
  const { host, hostname, port } = new URL(url);
  const socket = connect({ host: hostname, port, noDelay: true });
  let input = "";
  socket.setEncoding("latin1").on("data", (data) => {
    const responses = (input + data).split(END_OF_HEAD);
    input = responses.pop();
    for (const response of responses)
      if (!response.startsWith("HTTP/1.1 204"))
        throw new Error(`an append failed: ${response}`);
  });
  return (path, text) => {
    const body = JSON.stringify(text);
    const headers = `host: ${host}\r\ncontent-type: application/json\r\ncontent-length: ${Buffer.byteLength(body)}`;
    socket.write(`POST ${path} HTTP/1.1\r\n${headers}${END_OF_HEAD}${body}`);
  };
}

async function send(url, options) {
  const [response] = await once(request(url, options).end(), "response");
  if (response.statusCode >= 300)
    throw new Error(`${url} failed with ${response.statusCode}`);
  return response;
}

/** Creates a stream, and calls `receive` with each new text from its server-sent events. Returns a function that disconnects. */
export async function createAndFollow(url, receive) {
  const headers = { "content-type": "application/json" };
  (await send(url, { method: "PUT", headers })).resume();
  let response;
  const follow = async (offset) => {
    let [input, texts, control] = ["", "", ""];
    response = await send(`${url}?live=sse&offset=${offset}`);
    response.setEncoding("utf8").on("data", (data) => {
      const events = (input + data).split("\n\n");
      input = events.pop();
      for (const event of events) {
        const json = event.slice(event.indexOf("\ndata:") + "\ndata:".length);
        if (event.startsWith("event: data")) texts += JSON.parse(json).join("");
        else {
          // Each control event has the offset after the data before it.
          if (texts) receive(texts);
          [texts, control] = ["", json];
        }
      }
    });
    // The server ends each response after a minute.
    response.on("end", () => follow(JSON.parse(control).streamNextOffset));
  };
  await follow("-1");
  return () => response.destroy();
}
