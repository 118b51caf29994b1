// Prepares the earlier messages for a prompt, and shortens them until they fit.
import { getToolName, isToolUIPart, type UIMessage } from "ai";
import { MODEL } from "./settings.ts";

/** The shortest that a text or a tool result of the history becomes. */
const PART_CHARACTERS_MIN = 100;
/** The text that has about as many tokens as an image. */
const IMAGE_CHARACTERS = 6_000;
const IMAGE_URL_LENGTH_MAX = 5_000_000;
export const IMAGE = /^data:(image\/(?:png|jpeg|webp));base64,/;
const UNFINISHED = "[This answer was not finished.]";
const DENIED = "The user has denied this call.";

type Part = UIMessage["parts"][number];
/** A question and its answer. */
export type Turn = UIMessage[];

export const textPart = (text: string): Part => ({ type: "text", text });

export function sizeOf(messages: UIMessage[]): number {
  const parts = messages.flatMap(({ parts }) => parts);
  const others = parts.filter(({ type }) => type !== "file");
  return (
    JSON.stringify(others).length +
    (parts.length - others.length) * IMAGE_CHARACTERS
  );
}

/** Keeps only inline images. A user can write any URL, which the worker or the provider would fetch. */
export function checkFiles(message: UIMessage): UIMessage {
  const parts = message.parts.flatMap((part): Part[] => {
    // Both can have files, and this app has no use for either.
    if (part.type === "reasoning-file" || part.type === "steering-message")
      return [];
    if (part.type !== "file") return [part];
    const [, mediaType] = IMAGE.exec(part.url) ?? [];
    return mediaType && part.url.length <= IMAGE_URL_LENGTH_MAX
      ? [{ type: part.type, mediaType, url: part.url }]
      : [textPart("[A file is omitted.]")];
  });
  return { ...message, parts };
}

export function turnsOf(messages: UIMessage[]): Turn[] {
  const turns: Turn[] = [];
  for (const message of messages)
    if (message.role === "user") turns.push([message]);
    else turns.at(-1)?.push(message);
  return turns;
}

/** Returns an earlier turn in a form that every model accepts. Many require each question to have an answer that ends with text. */
export function replay(turn: Turn): Turn {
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
export function fitHistory(history: Turn[], room: number): Turn[] {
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
