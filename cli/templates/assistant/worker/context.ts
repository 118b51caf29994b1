// Builds the part of the prompt that precedes the question.
import {
  convertToModelMessages,
  type LanguageModelMiddleware,
  type UIMessage,
} from "ai";
import type { ChatRequest } from "kalam-link/ai";
import { isTooLong } from "./failures.ts";
import { fitHistory, IMAGE, sizeOf, type Turn, textPart } from "./history.ts";
import type { Model } from "./models.ts";
import { type Question, readAttachments } from "./retrieval.ts";
import { PROMPT_CHARACTERS } from "./settings.ts";

const PROMPT_CHARACTERS_MIN = 1_000;
const INSTRUCTIONS = "You are a helpful assistant.";

/** Puts the instructions, attachments and history before the question, and halves them until the model accepts them. */
export function addContext(
  request: ChatRequest,
  history: Turn[],
  question: Question,
): LanguageModelMiddleware {
  const build = (budget: number) =>
    buildContext(request, history, question, budget);
  let context: UIMessage[] | undefined;
  let budget = PROMPT_CHARACTERS;
  return {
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

/** For the parts that `replay` keeps, a provider's prompt differs from model messages only in taking an image as data instead of a URL. */
async function toPrompt(context: UIMessage[]): Promise<Prompt> {
  const prompt = (await convertToModelMessages(context)) as Prompt;
  for (const { content } of prompt)
    for (const part of typeof content === "string" ? [] : content)
      if (part.type === "file" && part.data.type === "url")
        part.data = {
          type: "data",
          data: part.data.url.href.replace(IMAGE, ""),
        };
  return prompt;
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
  const instructions = INSTRUCTIONS + dateNote(question.date);
  const text = [instructions, ...(omitted > 0 ? [note] : []), ...sources];
  return [
    { id: "", role: "system", parts: [textPart(text.join("\n\n"))] },
    ...kept.flat(),
  ];
}

/** The web app sends the date on the user's device, which can differ from the worker's. */
function dateNote(date: unknown): string {
  const day = new Date(String(date));
  if (!date || day.toJSON()?.slice(0, 10) !== date) return "";
  const options = { timeZone: "UTC", weekday: "long" } as const;
  return ` Today is ${day.toLocaleDateString("en", options)}, ${date}.`;
}
