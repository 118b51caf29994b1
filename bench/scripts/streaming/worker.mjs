// Streams each answer with the JavaScript client.
import { Auth, createClient } from "kalam-link";
import { settings, until, work } from "./model.mjs";

const service = createClient({
  url: settings.urls,
  auth: Auth.jwt(settings.token),
});

/** Yields a token only when the previous one is stored, so that each has its own write. */
async function* inLockstep(user, id, tokens) {
  const client = service.connectAs(user);
  const live = client.live(`SELECT * FROM turns WHERE id = ${id}`);
  await live.ready();
  let length = 0;
  for await (const token of tokens) {
    yield token;
    length += token.length;
    await until(live, ([row]) => row.answer.length === length);
  }
  await client.disconnect();
}

await work(({ id, lockstep }, number, tokens) => {
  const user = `user${number}`;
  const [pieces, options] = lockstep
    ? [inLockstep(user, id, tokens), { pauseMs: 0 }]
    : [tokens];
  return service
    .as(user)
    .streamInto("turns", { id }, "answer", pieces, options);
});
