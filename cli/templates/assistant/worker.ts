// Answers the questions of all users. `kalam dev` starts it, with KALAM_URL and KALAM_TOKEN.
// In .env, MODEL selects a model, such as `anthropic:claude-sonnet-4-6`, and MODEL_API_KEY is its key.
import { Auth, createClient } from "kalam-link";
import { answerChats } from "kalam-link/ai";
import { answer } from "./worker/answer.ts";
import { onFailure } from "./worker/failures.ts";
import { loadModel } from "./worker/models.ts";
import { KALAM_TOKEN, KALAM_URL, MODEL } from "./worker/settings.ts";

const HISTORY_MESSAGES = 1_000;

const service = createClient({
  url: KALAM_URL.split(","),
  auth: Auth.jwt(KALAM_TOKEN),
  namespace: "ai",
  values: "decoded",
});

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
    (request) => answer(service, request, model),
  );
  await service.disconnect();
}

// A top-level `await` would fail in a CommonJS package, such as a Next.js app.
void main();
