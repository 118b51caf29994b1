// The server's access to KalamDB. `kalam dev` sets KALAM_URL, and KALAM_TOKEN, an API key with the role `service`.
import type { UIMessage } from "ai";
import { Auth, createClient, type KalamClient } from "kalam-link";
import { answerRequest, type ChatHandler, loadMessages } from "kalam-link/ai";
import { after } from "next/server";
import { signedInId } from "./kalam-user";

const USER_BYTES_MAX = 128;

let client: KalamClient | undefined;

/** Returns the client that can act on behalf of every user, with `service().as(user)`. */
export function service(): KalamClient {
  const { url, key } = settings();
  client ??= createClient({ url, auth: Auth.jwt(key), values: "decoded" });
  return client;
}

/** Returns the name of the signed-in user's KalamDB account, whose prefix is set in server.toml. */
export async function signedInUser(): Promise<string | undefined> {
  const id = await signedInId();
  if (!id) return undefined;
  // A name can have no slash, control character or trailing space.
  const user = `app:${id.replace(/[%/\\\s\p{Cc}]/gu, encodeURIComponent)}`;
  if (new TextEncoder().encode(user).length > USER_BYTES_MAX)
    throw new Error(
      `A user's name can have ${USER_BYTES_MAX} bytes. Return a hash of the id in lib/kalam-user.ts.`,
    );
  return user;
}

/** Returns a user's access token, and creates the account if it is missing. */
export async function issueToken(user: string): Promise<string> {
  const { url, key } = settings();
  const response = await fetch(new URL("/v1/api/auth/token", url), {
    method: "POST",
    headers: {
      authorization: `Bearer ${key}`,
      "content-type": "application/json",
    },
    body: JSON.stringify({ user, create: true }),
  });
  if (!response.ok)
    throw new Error(`KalamDB issued no token: ${await response.text()}`);
  return (await response.json()).access_token;
}

/** Returns the options of `useKalamChat`, with the newest messages. It throws if nobody is signed in. */
export async function loadChat<Message extends UIMessage>(id: string) {
  const user = await signedInUser();
  if (!user) throw new Error("Sign in first.");
  const load = () => loadMessages(service().as(user), id);
  const messages = await load().catch(async (error) => {
    if (error.code !== "PERMISSION_DENIED") throw error;
    // A new user has no account before their first token.
    await issueToken(user);
    return load();
  });
  return { id, user, messages: messages as Message[] };
}

/** Answers the signed-in user's question in the route /api/chat. */
export async function answer(
  request: Request,
  handler: ChatHandler,
): Promise<Response> {
  const user = await signedInUser();
  const asking = new URL(request.url).searchParams.get("user") ?? user;
  if (!user || user !== asking)
    return new Response("Sign in first.", { status: 401 });
  return answerRequest(
    request,
    { service: service(), user, waitUntil: after },
    handler,
  );
}

/** Reads the variables on first use, because `next build` imports this module without them. */
function settings() {
  const { KALAM_URL: url, KALAM_TOKEN: key } = process.env;
  if (!url || !key)
    throw new Error("Set KALAM_URL and KALAM_TOKEN, or run `kalam dev`.");
  return { url, key };
}
