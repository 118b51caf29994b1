// The `kalam-link/ai` entry point: runs the AI SDK's chats on the tables of ai/migration.sql.
export { chatKeys, type MessageRow } from "./ai/rows.js";
export {
  type ChatTransportOptions,
  KalamChatTransport,
} from "./ai/transport.js";
export {
  type AnswerOptions,
  answerChats,
  type ChatHandler,
  type ChatRequest,
} from "./ai/worker.js";
