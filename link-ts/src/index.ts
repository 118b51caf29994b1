// The exports that all entry points share. Each file in `entry/` adds `createClient` for its platform.
export { Auth, type AuthKind, type AuthProvider } from "./auth.js";
export {
  BrowserSession,
  type SessionOptions,
  type SessionState,
} from "./browser-session.js";
export type { ClientOptions, KalamClient } from "./client.js";
export type { SocketConstructor } from "./core-host.js";
export type {
  CallParameters,
  Register,
  RegisteredDatabase,
  RegisteredFormats,
  RoutineName,
  RoutineType,
  TableName,
  TableRow,
  TableType,
  TableTypes,
  ValueFormats,
} from "./database-types.js";
export { KalamError, type KalamErrorInit } from "./errors.js";
export type {
  FileInfo,
  FileLink,
  FileLinkOptions,
  FileOptions,
  UploadOptions,
} from "./file-types.js";
export type {
  EditsListener,
  LiveEdit,
  LiveQuery,
  RowsListener,
} from "./live-query.js";
export type { Presence } from "./presence.js";
export type { Queries } from "./query-methods.js";
export type {
  CheckedSql,
  CheckedStatements,
  ParamsOf,
  RowOf,
  SqlArguments,
  Statements,
  SubscribeArguments,
} from "./statement-types.js";
export type { PiecesOptions } from "./stream-into.js";
export {
  type ConsumeOptions,
  PermanentError,
  RetryError,
  type TopicEvent,
  type TopicHandler,
} from "./topic.js";
export type {
  BatchControl,
  DataType,
  EndOptions,
  Field,
  LiveOptions,
  LiveStatus,
  OptimisticOptions,
  QueryAnswer,
  QueryOptions,
  ReconnectOptions,
  Row,
  RowChanges,
  SocketLike,
  StatementResult,
  SubscribeOptions,
  SubscriptionEvent,
  SubscriptionInfo,
  TransactionOptions,
  TransactionStatement,
} from "./types.js";
