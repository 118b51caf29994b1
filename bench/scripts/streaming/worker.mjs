// Streams each answer with the JavaScript client.
import { Auth, createClient } from "kalam-link";
import { numbers, settings, work } from "./model.mjs";

const service = createClient({
  url: settings.url,
  auth: Auth.jwt(settings.token),
});
for (const number of numbers)
  await service.as(`user${number}`).update("turns", { id: 1 }, { answer: "" });
await work((number, tokens) =>
  service.as(`user${number}`).streamInto("turns", { id: 1 }, "answer", tokens),
);
