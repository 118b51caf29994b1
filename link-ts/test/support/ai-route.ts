// A process with a route for the user `ada`. Its model waits for ever at the gate that the arguments name.
import { createServer } from "node:http";
import { Writable } from "node:stream";
import { text } from "node:stream/consumers";
import { Auth, createClient } from "kalam-link";
import { answerRequest } from "kalam-link/ai";
import { generate } from "./ai-model.js";

const [url = "", password = "", closed] = process.argv.slice(2);
const service = createClient({ url, auth: Auth.basic("worker", password) });
process.on("disconnect", () => process.exit());

const server = createServer(async (incoming, outgoing) => {
  const request = new Request("http://localhost/", {
    method: "POST",
    headers: incoming.headers as Record<string, string>,
    body: await text(incoming),
  });
  const { status, body } = await answerRequest(
    request,
    { service, user: "ada" },
    ({ messages }) =>
      generate(messages, (name) => name === closed && new Promise(() => {})),
  );
  outgoing.writeHead(status);
  if (body) await body.pipeTo(Writable.toWeb(outgoing));
  else outgoing.end();
});
server.listen(0, "127.0.0.1", () => process.send?.(server.address()));
