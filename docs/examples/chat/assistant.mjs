// @ts-check
// Answers "@assistant <word>" with what the room has said about it: node assistant.mjs [address of the server]
import { setTimeout as sleep } from "node:timers/promises";
import { Auth, createClient, KalamError } from "kalam-link";

/** @typedef {import("./src/schema").Messages} Message */

const CALL = "@assistant ";
const RETRY_AFTER_MS = 2_000;

const client = createClient({
  url: process.argv[2] ?? "http://localhost:8080",
  auth: Auth.basic("assistant", "Difference-1822"),
  namespace: "chat_app",
});

/**
 * A language model would be asked here.
 * @param {Message} question
 */
async function think({ id, room, body }) {
  const word = body.slice(CALL.length).trim();
  const found = await client.queryOne(
    "SELECT author, body FROM messages WHERE room = $1 AND id < $2 AND strpos(lower(body), lower($3)) > 0 ORDER BY id LIMIT 1",
    [room, id, word],
  );
  return found
    ? `First said by ${found.author}: “${found.body}”`
    : `Nobody has mentioned “${word}” here.`;
}

/**
 * @param {Message} question
 * @returns {Promise<void>}
 */
async function answer(question) {
  const { id, room } = question;
  try {
    await client.insert("typing", { author: "assistant", room });
    await client.transaction(
      [
        [
          "INSERT INTO messages (room, body) VALUES ($1, $2)",
          [room, await think(question)],
        ],
        "DELETE FROM typing WHERE author = CURRENT_USER()",
      ],
      { requestId: `answer-${id}` },
    );
  } catch (error) {
    if (!(error instanceof KalamError && error.retryable))
      return console.error(error);
    await sleep(RETRY_AFTER_MS);
    return answer(question);
  }
}

// Questions that were asked while the connection was gone come too.
await client.follow(
  "SELECT * FROM messages WHERE body LIKE $1",
  /** @param {import("kalam-link").RowChanges<Message>} changes */
  ({ rows }) => rows.forEach(answer),
  { params: [`${CALL}%`], lastRows: 0 },
);
client.presence("online", { room: "*" });
