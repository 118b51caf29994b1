// @ts-check
// Replies to "@assistant <word>" by quoting the first message in the room that mentions the word.
// `kalam dev` starts it, with KALAM_URL and KALAM_TOKEN. Without them, it signs in as the account of seed.sql.
// Usage: node assistant.mjs [server URL, or comma-separated URLs of a cluster's nodes]
import { setTimeout as sleep } from "node:timers/promises";
import { Auth, createClient, KalamError } from "kalam-link";

/** @typedef {import("./src/schema").Messages} Message */

const CALL = "@assistant ";
const WORD_MS = 80;

const { KALAM_URL = "http://localhost:8080", KALAM_TOKEN } = process.env;
const client = createClient({
  url: (process.argv[2] ?? KALAM_URL).split(","),
  auth: KALAM_TOKEN
    ? Auth.jwt(KALAM_TOKEN)
    : Auth.basic("assistant", "Difference-1822"),
  namespace: "chat_app",
  values: "decoded",
});

/**
 * Generates the reply. A real assistant would call a language model here.
 * The `service` role bypasses row-level security, so this query must restrict itself to the question's room, and
 * must skip drafts and deleted messages.
 * @param {Message} question
 * @param {AbortSignal} signal
 */
async function* think({ id, room, body }, signal) {
  const word = body.slice(CALL.length).trim();
  const found = await client.queryOne(
    `SELECT author, body FROM messages
     WHERE room = $1 AND id < $2 AND NOT is_draft AND deleted_at IS NULL AND strpos(lower(body), lower($3)) > 0
     ORDER BY id LIMIT 1`,
    [room, id, word],
    { signal },
  );
  const text = found
    ? `First said by ${found.author}: “${found.body}”`
    : `Nobody has mentioned “${word}” here.`;
  for (const piece of text.split(/(?= )/)) {
    await sleep(WORD_MS, undefined, { signal });
    yield piece;
  }
}

/**
 * Handles a question idempotently, because it may be redelivered. If a reply already exists, a complete reply is kept
 * and an interrupted one is rewritten.
 * @param {import("kalam-link").TopicEvent<Message>} event
 */
async function answer({ row: question, signal }) {
  const { room, id, is_draft } = question;
  // Sending a draft inserts a new message, which arrives as another event.
  if (is_draft) return;
  const message = await client.queryOne(
    `INSERT INTO messages (room, answers, body, is_writing) VALUES ($1, $2, '', true)
     ON CONFLICT (room, answers) DO UPDATE SET is_writing = messages.is_writing RETURNING id, is_writing`,
    [room, id],
    { signal },
  );
  if (!message?.is_writing) return;
  const key = { room, id: message.id };
  await client.streamInto("messages", key, "body", think(question, signal), {
    signal,
  });
  await client.update("messages", key, { is_writing: false }, { signal });
}

/**
 * Acknowledges a question whose room has been deleted, because every redelivery would violate the foreign key again.
 * @param {unknown} error
 */
function ignoreDeletedRoom(error) {
  if (
    !(error instanceof KalamError && error.details?.startsWith("FOREIGN_KEY"))
  )
    throw error;
}

const stopping = new AbortController();
for (const name of ["SIGINT", "SIGTERM"])
  process.once(name, () => stopping.abort());

client.presence("agents", { name: "assistant" });
await client.consume(
  "questions",
  { group: "assistant", signal: stopping.signal },
  (event) => answer(event).catch(ignoreDeletedRoom),
);
await client.disconnect();
