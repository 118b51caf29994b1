// Charges for a request, and streams the model's answer.
import {
  convertToModelMessages,
  stepCountIs,
  streamText,
  type UIMessageChunk,
  wrapLanguageModel,
} from "ai";
import { type KalamClient, PermanentError } from "kalam-link";
import { type ChatHandler, DeclinedError } from "kalam-link/ai";
import { addContext } from "./context.ts";
import { TOO_LONG } from "./failures.ts";
import { checkFiles, replay, sizeOf, turnsOf } from "./history.ts";
import { echo, type Model } from "./models.ts";
import { embedQuestion } from "./retrieval.ts";
import { markUndone, startTaskRun } from "./tasks.ts";
import { toolsOf } from "./tools.ts";

/** The size of a question with its images and tool calls, which a user can write freely. */
const TURN_CHARACTERS_MAX = 200_000;
const STEPS_MAX = 5;
const SILENCE_MS_MAX = 300_000;

type Request = Parameters<ChatHandler>[0];

/** Returns the answer's stream. Every step is idempotent, because a request is redelivered if its worker crashes. */
export async function answer(
  service: KalamClient,
  request: Request,
  model: Model | undefined,
) {
  const { db, seq, attempt, signal, messages } = request;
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
  const run = await startTaskRun(service, request, question);
  if (!model) return echo(text, run.tools.sql);

  let failure: unknown;
  const result = streamText({
    model: wrapLanguageModel({
      model,
      middleware: addContext(request, history.map(replay), {
        id: question.id,
        text,
        date: Object(question.metadata).date,
        meaning: await embedQuestion(request, text),
      }),
    }),
    messages: await convertToModelMessages(
      attempt > 1 ? markUndone(turn) : turn,
      { ignoreIncompleteToolCalls: true },
    ),
    tools: { ...toolsOf(request), ...run.tools },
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
    onStepFinish: request.onStepFinish,
  });
  return result.toUIMessageStream().pipeThrough(checkAnswer(() => failure));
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
      if (failure()) throw failure();
      if (isBlank)
        throw ["other", "error"].includes(`${chunk.finishReason}`)
          ? new Error("the model's stream ended before its answer")
          : new PermanentError("The model returned no answer.");
      output.enqueue({
        ...chunk,
        messageMetadata: { finishReason: chunk.finishReason },
      });
    },
  });
}
