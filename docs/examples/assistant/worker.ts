// Answers the questions of all users. `kalam dev` starts it, with KALAM_URL and KALAM_TOKEN.
// In .env, MODEL selects a model, such as `anthropic:claude-sonnet-4-6`, and MODEL_API_KEY is its key.
import { existsSync } from "node:fs";
import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import {
  APICallError,
  convertToModelMessages,
  embed,
  embedMany,
  getToolName,
  isToolUIPart,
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
import { answerChats, type ChatRequest, DeclinedError } from "kalam-link/ai";
import { z } from "zod";

if (existsSync(".env")) process.loadEnvFile();
const {
  KALAM_URL = "",
  KALAM_TOKEN = "",
  OPENAI_MODEL,
  OPENAI_EMBEDDING_MODEL = "",
} = process.env;
const OPENAI_URL = "https://api.openai.com/v1";
const OPENAI_BASE_URL = process.env.OPENAI_BASE_URL || OPENAI_URL;
/** `OPENAI_MODEL` names a model of the OpenAI-compatible endpoint, which is OpenAI itself by default. */
const MODEL =
  process.env.MODEL ||
  (OPENAI_MODEL &&
    `${OPENAI_BASE_URL.startsWith(OPENAI_URL) ? "openai" : "compatible"}:${OPENAI_MODEL}`);
const PROMPT_CHARACTERS = Number(process.env.PROMPT_CHARACTERS || 400_000);
const PROMPT_CHARACTERS_MIN = 1_000;
/** The size of a question with its images and tool calls, which a user can write freely. */
const TURN_CHARACTERS_MAX = 200_000;
const HISTORY_MESSAGES = 1_000;
/** The shortest that a text or a tool result of the history becomes. */
const PART_CHARACTERS_MIN = 100;
// The procedure `ai.attach` splits a file in this way.
const PASSAGE_CHARACTERS = 1_000;
const PASSAGE_OVERLAP = 200;
/** The text that has about as many tokens as an image. */
const IMAGE_CHARACTERS = 6_000;
const IMAGE_URL_LENGTH_MAX = 5_000_000;
const IMAGE = /^data:(image\/(?:png|jpeg|webp));base64,/;
const STEPS_MAX = 5;
const SILENCE_MS_MAX = 300_000;
const EMBEDDING_BATCH = 32;
const TOO_LONG = "This question is too long for the model.";

const INSTRUCTIONS = "You are a helpful assistant.";
const UNFINISHED = "[This answer was not finished.]";
const DENIED = "The user has denied this call.";
const GAP = "\n[…]\n";

type Request = ChatRequest & { messages: UIMessage[] };
type Part = UIMessage["parts"][number];
/** A question and its answer. */
type Turn = UIMessage[];

const service = createClient({
  url: KALAM_URL.split(","),
  auth: Auth.jwt(KALAM_TOKEN),
  namespace: "ai",
});
const compatible = createOpenAICompatible({
  name: "compatible",
  baseURL: OPENAI_BASE_URL,
  apiKey: process.env.OPENAI_API_KEY,
});

/** Uses the vendor's own package, which knows its rules for reasoning and tool calls. */
async function loadModel(id: string) {
  const [, provider, name = ""] = /^(\w+):(.+)$/.exec(id) ?? [];
  const settings = {
    apiKey: process.env.MODEL_API_KEY || undefined,
    baseURL: process.env.MODEL_BASE_URL || undefined,
  };
  switch (provider) {
    case "openai":
      return (await import("@ai-sdk/openai")).createOpenAI({
        ...settings,
        baseURL: settings.baseURL ?? OPENAI_BASE_URL,
      })(name);
    case "anthropic":
      return (await import("@ai-sdk/anthropic")).createAnthropic(settings)(
        name,
      );
    case "google":
      return (await import("@ai-sdk/google")).createGoogleGenerativeAI(
        settings,
      )(name);
    case "deepseek":
      return (await import("@ai-sdk/deepseek")).createDeepSeek(settings)(name);
    case "mistral":
      return (await import("@ai-sdk/mistral")).createMistral(settings)(name);
    case "compatible":
      return compatible(name);
    default:
      throw new Error(
        `MODEL must start with openai:, anthropic:, google:, deepseek: or mistral:, but it is ${id}`,
      );
  }
}
type Model = Awaited<ReturnType<typeof loadModel>>;

/** Returns the answer's stream. Every step is idempotent, because a request is redelivered if its worker crashes. */
async function answer(request: Request, model: Model | undefined) {
  const { db, row, seq, signal, messages } = request;
  const history = turnsOf(messages.map(checkFiles));
  const turn = history.pop() ?? [];
  const [question] = turn;
  if (!question) throw new DeclinedError("There is no question.");
  if (sizeOf(turn) > TURN_CHARACTERS_MAX) throw new DeclinedError(TOO_LONG);
  const [paid] = await db.call("charge", [seq], { signal });
  if (!paid?.charge) throw new DeclinedError("You have no credits left.");
  const text = question.parts
    .map((part) => (part.type === "text" ? part.text : ""))
    .join("");
  if (!model) return echo(text);

  let failure: unknown;
  const result = streamText({
    model: wrapLanguageModel({
      model,
      middleware: addContext(request, history.map(replay), {
        id: question.id,
        text,
        meaning: await embedQuestion(request, text),
      }),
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
      rename_conversation: tool({
        description:
          "Changes this conversation's title, if the user asks for that.",
        inputSchema: z.object({ title: z.string().min(1).max(100) }),
        // The answer pauses until the user allows or denies the call.
        needsApproval: true,
        async execute({ title }) {
          await db.update(
            "conversations",
            { id: row.conversation_id },
            { title },
            { signal },
          );
          return "Renamed.";
        },
      }),
    },
    stopWhen: stepCountIs(STEPS_MAX),
    prepareStep: ({ stepNumber }) => ({
      toolChoice: stepNumber < STEPS_MAX - 1 ? "auto" : "none",
    }),
    // The database has the conversation, so OpenAI need not store it.
    providerOptions: { openai: { store: false } },
    abortSignal: signal,
    timeout: { chunkMs: SILENCE_MS_MAX },
    // The topic retries a request, so the library must not.
    maxRetries: 0,
    onError: ({ error }) => {
      failure ??= error;
    },
    onStepFinish: ({ finishReason, rawFinishReason }) => {
      if (finishReason === "other" && !rawFinishReason)
        failure ??= new Error(
          "the model's stream ended without a finish reason",
        );
    },
  });
  return result.toUIMessageStream().pipeThrough(checkAnswer(() => failure));
}

interface Question {
  id: string;
  text: string;
  meaning: number[] | null;
}

/** Puts the instructions, attachments and history before the question, and halves them until the model accepts them. */
function addContext(
  request: ChatRequest,
  history: Turn[],
  question: Question,
): LanguageModelMiddleware {
  const build = (budget: number) =>
    buildContext(request, history, question, budget);
  let context: UIMessage[] | undefined;
  let budget = PROMPT_CHARACTERS;
  return {
    specificationVersion: "v3",
    async wrapStream({ model, params }) {
      for (context ??= await build(budget); ; context = await build(budget)) {
        const prompt = await toPrompt(context);
        try {
          return await model.doStream({
            ...params,
            prompt: [...prompt, ...params.prompt],
          });
        } catch (error) {
          budget = Math.floor(Math.min(budget, sizeOf(context)) / 2);
          if (!isTooLong(error) || budget < PROMPT_CHARACTERS_MIN) throw error;
        }
      }
    },
  };
}

type Prompt = Parameters<Model["doStream"]>[0]["prompt"];

/** For the parts that `replay` keeps, a provider's prompt differs from model messages only in taking an image without its URL's prefix. */
async function toPrompt(context: UIMessage[]): Promise<Prompt> {
  const messages = context.map(({ role, parts }) => ({
    role,
    parts: parts.map((part) =>
      part.type === "file"
        ? { ...part, url: part.url.replace(IMAGE, "") }
        : part,
    ),
  }));
  return (await convertToModelMessages(messages)) as Prompt;
}

/** Returns the messages that precede the question, with about `budget` characters. Attachments get at least half if they need it. */
async function buildContext(
  request: ChatRequest,
  history: Turn[],
  question: Question,
  budget: number,
): Promise<UIMessage[]> {
  const { db, row, signal } = request;
  const room = Math.max(budget / 2, budget - sizeOf(history.flat()));
  const sources = await readAttachments(request, question, room);
  const kept = fitHistory(history, budget - sources.join("").length);
  // The handler's messages can lack the oldest ones too.
  const asked = await db.queryOne(
    "SELECT count(*) AS count FROM messages WHERE conversation_id = $1 AND position < $2 AND role = 'user'",
    [row.conversation_id, row.position],
    { signal },
  );
  const omitted = Number(asked?.count) - 1 - kept.length;
  const note = `[The first ${omitted} questions of this conversation and their answers are omitted.]`;
  const text = [INSTRUCTIONS, ...(omitted > 0 ? [note] : []), ...sources];
  return [
    { id: "", role: "system", parts: [textPart(text.join("\n\n"))] },
    ...kept.flat(),
  ];
}

const textPart = (text: string): Part => ({ type: "text", text });

function sizeOf(messages: UIMessage[]): number {
  const parts = messages.flatMap(({ parts }) => parts);
  const others = parts.filter(({ type }) => type !== "file");
  return (
    JSON.stringify(others).length +
    (parts.length - others.length) * IMAGE_CHARACTERS
  );
}

/** Keeps only inline images. A user can write any URL, which the worker or the provider would fetch. */
function checkFiles(message: UIMessage): UIMessage {
  const parts = message.parts.map((part) => {
    if (part.type !== "file") return part;
    const [, mediaType] = IMAGE.exec(part.url) ?? [];
    return mediaType && part.url.length <= IMAGE_URL_LENGTH_MAX
      ? { type: part.type, mediaType, url: part.url }
      : textPart("[A file is omitted.]");
  });
  return { ...message, parts };
}

function turnsOf(messages: UIMessage[]): Turn[] {
  const turns: Turn[] = [];
  for (const message of messages)
    if (message.role === "user") turns.push([message]);
    else turns.at(-1)?.push(message);
  return turns;
}

/** Returns an earlier turn in a form that every model accepts. Many require each question to have an answer that ends with text. */
function replay(turn: Turn): Turn {
  const [question = [], ...answers] = turn.map(({ parts }) =>
    parts.flatMap(replayPart),
  );
  const answer = answers.flat();
  if (answer.findLast(({ type }) => type !== "step-start")?.type !== "text")
    answer.push({ type: "step-start" }, textPart(UNFINISHED));
  return [
    { id: "", role: "user", parts: question },
    { id: "", role: "assistant", parts: answer },
  ];
}

/** Drops reasoning and provider metadata, which only the model and the prompt that produced them can use. */
function replayPart(part: Part): Part[] {
  if (part.type === "step-start" || part.type === "file") return [part];
  // DeepSeek requires the reasoning of every earlier tool call.
  if (part.type === "reasoning" && MODEL?.startsWith("deepseek:"))
    return [{ type: "reasoning", text: part.text }];
  if (part.type === "text")
    return part.text.trim() ? [textPart(part.text)] : [];
  if (!isToolUIPart(part) || !part.state.startsWith("output-")) return [];
  const { toolCallId, input = {}, output = null, errorText } = part;
  const call = {
    type: `tool-${getToolName(part)}`,
    toolCallId,
    input,
  } as const;
  return [
    part.state === "output-available"
      ? { ...call, state: "output-available", output }
      : { ...call, state: "output-error", errorText: errorText ?? DENIED },
  ];
}

/** Returns the latest turns that fit. If not all do, a turn gets at most half of the room, so that it cannot displace all others. */
function fitHistory(history: Turn[], room: number): Turn[] {
  if (sizeOf(history.flat()) <= room) return history;
  const kept: Turn[] = [];
  let left = room;
  for (const whole of [...history].reverse()) {
    const turn = shortenTurn(whole, Math.min(left, room / 2));
    left -= sizeOf(turn);
    if (left < 0) break;
    kept.unshift(turn);
  }
  return kept;
}

/** Shortens the longest texts and tool results of a turn, until it fits. */
function shortenTurn(whole: Turn, room: number): Turn {
  let turn = whole;
  for (
    let length = room;
    sizeOf(turn) > room && length >= PART_CHARACTERS_MIN;
    length *= 0.8
  )
    turn = whole.map((message) => ({
      ...message,
      parts: message.parts.map((part) => shortenPart(part, length)),
    }));
  return turn;
}

function shortenPart(part: Part, length: number): Part {
  if (part.type === "text") return textPart(shorten(part.text, length));
  if (!isToolUIPart(part) || part.state !== "output-available") return part;
  const json = JSON.stringify(part.output);
  return json.length > length
    ? { ...part, output: shorten(json, length) }
    : part;
}

/** Omits the middle, because a request such as "Continue" needs the end. */
function shorten(text: string, length: number): string {
  if (text.length <= length) return text;
  const half = Math.floor(length / 2);
  const note = `\n[${text.length - 2 * half} characters are omitted.]\n`;
  // Providers reject half of a surrogate pair.
  return (text.slice(0, half) + note + text.slice(-half)).replace(
    /\p{Surrogate}/gu,
    "",
  );
}

/** Returns the attachments as sections of the prompt. The newest are whole, and those that do not fit have their best passages. */
async function readAttachments(
  { db, row, signal }: ChatRequest,
  question: Question,
  room: number,
): Promise<string[]> {
  const found = await db.query(
    `SELECT a.id, a.message_id, a.file ->> 'name' AS name, length(a.content) AS size
     FROM attachments a JOIN messages m ON m.conversation_id = $1 AND m.id = a.message_id
     WHERE a.conversation_id = $1 AND m.position < $2 ORDER BY a.id DESC LIMIT 100`,
    [row.conversation_id, row.position],
    { signal },
  );
  const files = found.rows<{
    id: bigint;
    message_id: string;
    name: string;
    size: number;
  }>();
  const total = files.reduce((sum, { size }) => sum + Number(size), 0);
  const reserved = total > room ? room / 4 : 0;
  const large: bigint[] = [];
  let left = room;
  for (const { id, size } of files)
    if (Number(size) <= left - reserved) left -= Number(size);
    else large.push(id);
  const wanted = Math.max(Math.floor(left / PASSAGE_CHARACTERS), 1);
  const passages = large.length
    ? await db.call<Passage>(
        "best_passages",
        [
          row.conversation_id,
          large,
          question.text,
          question.meaning,
          OPENAI_EMBEDDING_MODEL,
          wanted,
        ],
        { signal },
      )
    : [];
  const sections: string[] = [];
  for (const { id, name, size } of files.reverse())
    if (large.includes(id)) {
      const own = passages.filter(({ attachment_id }) => attachment_id === id);
      sections.push(
        `Excerpts from the file ${name}, whose ${size} characters do not fit. […] marks an omission:\n${joinPassages(own, Number(size))}`,
      );
    } else {
      const file = await db.queryOne(
        "SELECT content FROM attachments WHERE conversation_id = $1 AND id = $2",
        [row.conversation_id, id],
        { signal },
      );
      if (file) sections.push(`The file ${name}:\n${file.content}`);
    }
  const latest = files.filter(({ message_id }) => message_id === question.id);
  if (latest.length > 0)
    sections.push(
      `Attached to the latest question: ${latest.map(({ name }) => name).join(", ")}`,
    );
  return sections;
}

interface Passage {
  attachment_id: bigint;
  number: number;
  body: string;
}

/** Joins the passages of a file without their overlaps, and marks the gaps. */
function joinPassages(passages: Passage[], size: number): string {
  let [text, end] = ["", 0];
  for (const { number, body } of passages.sort((a, b) => a.number - b.number)) {
    const start = number * (PASSAGE_CHARACTERS - PASSAGE_OVERLAP);
    text += start > end ? GAP + body : [...body].slice(end - start).join("");
    end = start + PASSAGE_CHARACTERS;
  }
  return end < size ? text + GAP : text;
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
    model: compatible.embeddingModel(OPENAI_EMBEDDING_MODEL),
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

/** Fails a blank or incomplete answer, and records why the model has finished. An error chunk has only text, so `failure` returns the error. */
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
      if (failure()) throw failure();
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
    "[Echo model: set MODEL for real answers.]",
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
  if (error instanceof PermanentError || error instanceof DeclinedError)
    return error.message;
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

async function main() {
  const stopping = new AbortController();
  for (const name of ["SIGINT", "SIGTERM"])
    process.once(name, () => stopping.abort());
  const model = MODEL ? await loadModel(MODEL) : undefined;
  console.log(
    `The worker uses ${MODEL || "the echo model, because MODEL is not set"}.`,
  );
  await answerChats(
    service,
    {
      concurrency: 64,
      historyMessages: HISTORY_MESSAGES,
      signal: stopping.signal,
      onFailure,
      // The fields of a model's error contain the prompt, which must stay out of the log.
      onError: (error) => console.error(String(error)),
    },
    (request) => answer(request, model),
  );
  await service.disconnect();
}

// A top-level `await` would fail in a CommonJS package, such as a Next.js app.
void main();
