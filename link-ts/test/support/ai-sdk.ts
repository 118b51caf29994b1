// Selects the AI SDK's version. The Vitest project `ai-7` sets the variable, and resolves imports to the aliased packages.

export const AI_SDK_7 = { ai: "ai-7", "@ai-sdk/react": "ai-sdk-react-4" };

export const isAiSdk7 = process.env.KALAMDB_AI_SDK === "7";

/** The `alias` option for esbuild. */
export const alias = isAiSdk7 ? AI_SDK_7 : {};
