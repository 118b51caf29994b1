// The `kalam-link/ai` entry point: runs the AI SDK's chats on the tables of ai/migration.sql.
export { DeclinedError } from "./ai/declined-error.js";
export type { AttemptOptions, ChatHandler, ChatRequest } from "./ai/handler.js";
export { loadMessages } from "./ai/load-messages.js";
export { answerRequest, type RouteOptions } from "./ai/route.js";
export { chatKeys, type MessageRow } from "./ai/rows.js";
export {
  type ChatTransportOptions,
  KalamChatTransport,
} from "./ai/transport.js";
export {
  type AnswerOptions,
  answerChats,
} from "./ai/worker.js";
