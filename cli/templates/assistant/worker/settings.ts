// The settings from the environment and from .env.
import { existsSync } from "node:fs";

if (existsSync(".env")) process.loadEnvFile();
export const KALAM_URL = process.env.KALAM_URL ?? "";
export const KALAM_TOKEN = process.env.KALAM_TOKEN ?? "";
const OPENAI_MODEL = process.env.OPENAI_MODEL;
export const OPENAI_EMBEDDING_MODEL = process.env.OPENAI_EMBEDDING_MODEL ?? "";
const OPENAI_URL = "https://api.openai.com/v1";
export const OPENAI_BASE_URL = process.env.OPENAI_BASE_URL || OPENAI_URL;
/** `OPENAI_MODEL` names a model of the OpenAI-compatible endpoint, which is OpenAI itself by default. */
export const MODEL =
  process.env.MODEL ||
  (OPENAI_MODEL &&
    `${OPENAI_BASE_URL.startsWith(OPENAI_URL) ? "openai" : "compatible"}:${OPENAI_MODEL}`);
export const PROMPT_CHARACTERS = Number(
  process.env.PROMPT_CHARACTERS || 400_000,
);
