// Answers the questions of all users. `kalam dev` starts it, with KALAM_URL and KALAM_TOKEN.
// OPENAI_MODEL selects a model, and OPENAI_BASE_URL and OPENAI_API_KEY any OpenAI-compatible endpoint.
import { setTimeout as sleep } from "node:timers/promises";
import {
  Auth,
  createClient,
  type FileInfo,
  KalamError,
  PermanentError,
  type TopicEvent,
} from "kalam-link";
import OpenAI from "openai";

interface Turn {
  conversation_id: string;
  id: string;
  attachment: FileInfo | null;
  _seq: string;
}
type Prompt = { role: "system" | "user" | "assistant"; content: string }[];

const {
  KALAM_URL = "",
  KALAM_TOKEN = "",
  OPENAI_MODEL,
  OPENAI_API_KEY,
} = process.env;
const service = createClient({
  url: KALAM_URL.split(","),
  auth: Auth.jwt(KALAM_TOKEN),
  namespace: "ai",
});
// The topic retries a question, so the library must not.
const openai = new OpenAI({
  apiKey: OPENAI_API_KEY || "unused",
  maxRetries: 0,
});

async function* generate(messages: Prompt, signal: AbortSignal) {
  if (OPENAI_MODEL) {
    const request = { model: OPENAI_MODEL, messages, stream: true } as const;
    for await (const chunk of await openai.chat.completions.create(request, {
      signal,
    }))
      yield chunk.choices[0]?.delta.content;
    // The library ends an aborted stream without an error.
    signal.throwIfAborted();
  } else {
    const echo = `[Echo model: set OPENAI_MODEL for real answers.] ${messages.at(-1)?.content}`;
    for (const word of echo.split(/(?= )/)) yield sleep(50, word, { signal });
  }
}

/** Writes the answer. Every step is idempotent, because a question is redelivered if its worker crashes. */
async function answer({ user, row, signal }: TopicEvent<Turn>): Promise<void> {
  const db = service.as(user);
  const key = { conversation_id: row.conversation_id, id: row.id };
  const turn = [row.conversation_id, row.id];
  const [started] = await db.call("start_answer", [...turn, row._seq], {
    signal,
  });
  if (!started?.start_answer) return;
  if (row.attachment) {
    const file = await db.downloadFile("turns", row.attachment, { signal });
    await db.call("index_attachment", [...turn, await file.text()], { signal });
  }
  const prompt = await db.call<Prompt[number]>("prompt", turn, { signal });
  await db.streamInto("turns", key, "answer", generate(prompt, signal), {
    signal,
  });
  await db.update(
    "turns",
    { ...key, status: "thinking" },
    { status: "done" },
    { signal },
  );
}

/** Returns whether another attempt would fail too, such as with a full quota or a wrong API key. */
function isPermanent(error: unknown): boolean {
  if (error instanceof KalamError) return !error.retryable;
  return (
    error instanceof OpenAI.APIError &&
    [400, 401, 403, 404].includes(error.status)
  );
}

async function handle(event: TopicEvent<Turn>): Promise<void> {
  try {
    await answer(event);
  } catch (error) {
    const { user, row, signal, attempt, maxAttempts } = event;
    if (signal.aborted || (!isPermanent(error) && attempt !== maxAttempts))
      throw error;
    const failed = await service
      .as(user)
      .queryOne(
        `UPDATE turns SET status = 'failed'
       WHERE conversation_id = $1 AND id = $2 AND status IN ('waiting', 'thinking', 'failed') RETURNING id`,
        [row.conversation_id, row.id],
        { signal },
      )
      .catch(() => true);
    // Otherwise the user has just stopped or deleted the answer, which has caused the error.
    if (failed) throw new PermanentError(String(error), { cause: error });
  }
}

const stopping = new AbortController();
for (const name of ["SIGINT", "SIGTERM"])
  process.once(name, () => stopping.abort());

console.log(
  `The worker uses ${OPENAI_MODEL || "the echo model, because OPENAI_MODEL is not set"}.`,
);
const working = service.consume<Turn>(
  "questions",
  {
    group: "assistant",
    concurrency: 64,
    signal: stopping.signal,
    // The handler's signal aborts when the user presses Stop or deletes the conversation.
    runWhile: ({ row }) => [
      "SELECT id FROM turns WHERE conversation_id = $1 AND id = $2 AND status <> 'stopped'",
      [row.conversation_id, row.id],
    ],
  },
  handle,
);
// A top-level `await` would fail in a CommonJS package, such as a Next.js app.
void working.then(() => service.disconnect());
