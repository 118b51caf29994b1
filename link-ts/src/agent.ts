// The `kalam-link/agent` entry point: gives a language model SQL on one user's rows, and undoes its changes.
export { type Run, type RunOptions, startRun } from "./agent/run.js";
export type { SqlTool, SqlToolResult } from "./agent/tool.js";
export { type SkippedChange, type UndoResult, undoRun } from "./agent/undo.js";
