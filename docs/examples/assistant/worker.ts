// Answers the questions of all users. `kalam dev` starts it, with KALAM_URL and KALAM_TOKEN.
// In .env, OPENAI_MODEL selects a model, and OPENAI_BASE_URL and OPENAI_API_KEY any OpenAI-compatible endpoint.
import { existsSync } from "node:fs";
import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import {
  APICallError,
  convertToModelMessages,
  embed,
  embedMany,
  type LanguageModelMiddleware,
  simulateReadableStream,
  stepCountIs,
  streamText,
  tool,
  type UIMessage,
  type UIMessageChunk,
  wrapLanguageModel,
} from "ai";
import { Auth, createClient, KalamError, PermanentError } from "kalam-link";
import { answerChats, type ChatRequest } from "kalam-link/ai";
import { z } from "zod";

if (existsSync(".env")) process.loadEnvFile();
const {
  KALAM_URL = "",
  KALAM_TOKEN = "",
  OPENAI_MODEL,
  OPENAI_EMBEDDING_MODEL = "",
} = process.env;
const PROMPT_CHARACTERS = Number(process.env.PROMPT_CHARACTERS || 48_000);
const PROMPT_CHARACTERS_MIN = 1_000;
/** The size of a question with its inline files and tool calls, which a user can write freely. */
const TURN_CHARACTERS_MAX = 200_000;
const STEPS_MAX = 5;
const SILENCE_MS_MAX = 300_000;
const EMBEDDING_BATCH = 32;
const TOO_LONG = "This question is too long for the model.";

const service = createClient({
  url: KALAM_URL.split(","),
  auth: Auth.jwt(KALAM_TOKEN),
  namespace: "ai",
});
const provider = createOpenAICompatible({
  name: "openai",
  baseURL: process.env.OPENAI_BASE_URL || "https://api.openai.com/v1",
  apiKey: process.env.OPENAI_API_KEY,
});

/** Returns the answer's stream. Every step is idempotent, because a request is redelivered if its worker crashes. */
async function answer(request: ChatRequest & { messages: UIMessage[] }) {
  const { db, row, seq, signal, messages } = request;
  const turn = messages.slice(
    messages.findLastIndex(({ role }) => role === "user"),
  );
  const [question] = turn;
  if (!question) throw new PermanentError("There is no question.");
  if (JSON.stringify(turn).length > TURN_CHARACTERS_MAX)
    throw new PermanentError(TOO_LONG);
  const [paid] = await db.call("charge", [seq], { signal });
  if (!paid?.charge) throw new PermanentError("You have no credits left.");
  const text = question.parts
    .map((part) => (part.type === "text" ? part.text : ""))
    .join("");
  if (!OPENAI_MODEL) return echo(text);

  let failure: unknown;
  const result = streamText({
    model: wrapLanguageModel({
      model: provider(OPENAI_MODEL),
      middleware: addContext(
        request,
        question.id,
        await embedQuestion(request, text),
      ),
    }),
    messages: await convertToModelMessages(turn, {
      ignoreIncompleteToolCalls: true,
    }),
    tools: {
      search_conversations: tool({
        description: "Searches the user's other conversations for keywords.",
        inputSchema: z.object({ query: z.string() }),
        execute: ({ query }) =>
          db.call("search_conversations", [row.conversation_id, query], {
            signal,
          }),
      }),
    },
    stopWhen: stepCountIs(STEPS_MAX),
    prepareStep: ({ stepNumber }) => ({
      toolChoice: stepNumber < STEPS_MAX - 1 ? "auto" : "none",
    }),
    abortSignal: signal,
    timeout: { chunkMs: SILENCE_MS_MAX },
    // The topic retries a request, so the library must not.
    maxRetries: 0,
    onError: ({ error }) => {
      failure ??= error;
    },
  });
  return result.toUIMessageStream().pipeThrough(checkAnswer(() => failure));
}

/** Puts the instructions, attachments and history before the question, and halves them until the model accepts them. */
function addContext(
  { db, row, signal }: ChatRequest,
  question: string,
  meaning: number[] | null,
): LanguageModelMiddleware {
  let budget = PROMPT_CHARACTERS;
  return {
    specificationVersion: "v3",
    async wrapStream({ model, params }) {
      for (;;) {
        const rows = await db.call<{
          role: UIMessage["role"];
          content: string;
        }>(
          "context",
          [
            row.conversation_id,
            question,
            budget,
            meaning,
            OPENAI_EMBEDDING_MODEL,
          ],
          { signal },
        );
        const context = rows.map(({ role, content }) =>
          role === "system"
            ? { role, content }
            : { role, content: [{ type: "text" as const, text: content }] },
        );
        try {
          return await model.doStream({
            ...params,
            prompt: [...context, ...params.prompt],
          });
        } catch (error) {
          budget = Math.floor(budget / 2);
          if (!isTooLong(error) || budget < PROMPT_CHARACTERS_MIN) throw error;
        }
      }
    },
  };
}

/** Embeds the conversation's new passages, and returns the question's embedding if a search can use it. */
async function embedQuestion({ db, row, signal }: ChatRequest, text: string) {
  const passages = "FROM passages WHERE conversation_id = $1";
  if (
    !OPENAI_EMBEDDING_MODEL ||
    !(await db.queryOne(`SELECT 1 ${passages} LIMIT 1`, [row.conversation_id], {
      signal,
    }))
  )
    return null;
  const options = {
    model: provider.embeddingModel(OPENAI_EMBEDDING_MODEL),
    abortSignal: signal,
    maxRetries: 0,
  };
  const found = await db.query(
    `SELECT attachment_id, number, body ${passages} AND embedding_model <> $2 ORDER BY attachment_id DESC LIMIT 1000`,
    [row.conversation_id, OPENAI_EMBEDDING_MODEL],
    { signal },
  );
  const missing = found.rows();
  for (let start = 0; start < missing.length; start += EMBEDDING_BATCH) {
    const batch = missing.slice(start, start + EMBEDDING_BATCH);
    const { embeddings } = await embedMany({
      ...options,
      values: batch.map(({ body }) => String(body)),
    });
    for (const [index, { attachment_id, number }] of batch.entries())
      await db.update(
        "passages",
        { conversation_id: row.conversation_id, attachment_id, number },
        {
          embedding: embeddings[index],
          embedding_model: OPENAI_EMBEDDING_MODEL,
        },
        { signal },
      );
  }
  return (
    await embed({ ...options, value: [...text].slice(0, 1_000).join("") })
  ).embedding;
}

/** Fails a blank answer, and records why the model has finished. An error chunk has only text, so `failure` returns the error. */
function checkAnswer(failure: () => unknown) {
  let isBlank = true;
  return new TransformStream<UIMessageChunk, UIMessageChunk>({
    transform(chunk, output) {
      if (chunk.type === "error") throw failure() ?? new Error(chunk.errorText);
      if (
        (chunk.type === "text-delta" && chunk.delta.trim()) ||
        chunk.type === "tool-approval-request"
      )
        isBlank = false;
      if (chunk.type !== "finish") return output.enqueue(chunk);
      if (isBlank) throw new PermanentError("The model returned no answer.");
      output.enqueue({
        ...chunk,
        messageMetadata: { finishReason: chunk.finishReason },
      });
    },
  });
}

function echo(question: string) {
  const id = "echo";
  const words = [
    "[Echo model: set OPENAI_MODEL for real answers.]",
    ...` ${question}`.split(/(?= )/),
  ];
  return simulateReadableStream<UIMessageChunk>({
    chunkDelayInMs: 50,
    chunks: [
      { type: "text-start", id },
      ...words.map((delta) => ({ type: "text-delta" as const, id, delta })),
      { type: "text-end", id },
      { type: "finish", messageMetadata: { finishReason: "stop" } },
    ],
  });
}

/** Providers share no error code for a prompt that exceeds the context. */
function isTooLong(error: unknown): boolean {
  return (
    APICallError.isInstance(error) &&
    !error.isRetryable &&
    /context|too (long|large)|number of tokens/i.test(error.responseBody ?? "")
  );
}

/** Returns the reason that the user sees. A provider's own message can contain details of your account. */
function explain(error: unknown): string {
  if (error instanceof PermanentError) return error.message;
  if (error instanceof KalamError)
    return error.code === "QUOTA_EXCEEDED"
      ? "Your storage is full. Delete a conversation."
      : "The database reported an error.";
  if (isTooLong(error)) return TOO_LONG;
  const status = APICallError.isInstance(error) ? (error.statusCode ?? 0) : 0;
  if (status === 429) return "The model is busy.";
  return status >= 400
    ? `The model responded with status ${status}.`
    : "The answer was interrupted.";
}

async function onFailure(error: unknown, { db, seq, signal }: ChatRequest) {
  await db.delete("credit_entries", { id: seq }, { signal });
  return explain(error);
}

const stopping = new AbortController();
for (const name of ["SIGINT", "SIGTERM"])
  process.once(name, () => stopping.abort());

console.log(
  `The worker uses ${OPENAI_MODEL || "the echo model, because OPENAI_MODEL is not set"}.`,
);
const working = answerChats(
  service,
  {
    concurrency: 64,
    // The function `ai.context` supplies the earlier messages.
    historyMessages: 2,
    signal: stopping.signal,
    onFailure,
    // The fields of a model's error contain the prompt, which must stay out of the log.
    onError: (error) => console.error(String(error)),
  },
  answer,
);
// A top-level `await` would fail in a CommonJS package, such as a Next.js app.
void working.then(() => service.disconnect());
