// Keeps the user signed in across reloads. A web app on the server's own origin would use `BrowserSession` instead.
import type { AuthKind } from "kalam-link";
import { Auth } from "kalam-link/offline";

const KEY = "chat-session";

export interface Session {
  user: string;
  /** With the URLs of a cluster's nodes, requests fail over between them. */
  urls: string[];
  refreshToken: string;
  retryKey: string;
}

interface Tokens {
  access_token: string;
  refresh_token: string;
  user: { id: string };
}

const listeners = new Set<() => void>();

export function readSession(): Session | undefined {
  return JSON.parse(localStorage.getItem(KEY) ?? "null") ?? undefined;
}

/** Calls `listener` after this or another tab has changed the session. */
export function onSessionChange(listener: () => void): () => void {
  listeners.add(listener);
  addEventListener("storage", listener);
  return () => {
    listeners.delete(listener);
    removeEventListener("storage", listener);
  };
}

function save(session: Session | null): void {
  localStorage.setItem(KEY, JSON.stringify(session));
  for (const listener of listeners) listener();
}

async function post(
  urls: string[],
  route: string,
  body: object,
  token?: string,
): Promise<Response> {
  for (const url of urls) {
    const response = await fetch(new URL(`/v1/api/auth/${route}`, url), {
      method: "POST",
      headers: {
        "content-type": "application/json",
        ...(token && { authorization: `Bearer ${token}` }),
      },
      body: JSON.stringify(body),
      signal: AbortSignal.timeout(30_000),
    }).catch(() => undefined);
    if (response && response.status !== 503) return response;
  }
  throw new Error("the server cannot be reached");
}

async function tokensOf(response: Response): Promise<Tokens> {
  const body = await response.json();
  if (!response.ok) throw new Error(body.message);
  return body;
}

export async function signIn(
  urls: string[],
  user: string,
  password: string,
): Promise<void> {
  const tokens = await tokensOf(await post(urls, "login", { user, password }));
  save({
    user: tokens.user.id,
    urls,
    refreshToken: tokens.refresh_token,
    retryKey: crypto.randomUUID(),
  });
}

export function signOut(): void {
  const session = readSession();
  save(null);
  // Without a connection, the session is left to expire on the server.
  if (session)
    post(session.urls, "logout", {}, session.refreshToken).catch(() => {});
}

/** The client's `auth` function. Tabs take turns, because each refresh token works once. */
export async function freshToken(): Promise<AuthKind> {
  return await navigator.locks.request(KEY, async () => {
    const session = readSession();
    if (!session) throw new Error("the user has signed out");
    const { urls, retryKey, refreshToken } = session;
    const response = await post(
      urls,
      "refresh",
      { retry_key: retryKey },
      refreshToken,
    );
    const isCurrent = () => readSession()?.retryKey === retryKey;
    // The outbox stays on the device until the user has signed in again.
    if (response.status === 401 && isCurrent()) save(null);
    const tokens = await tokensOf(response);
    if (isCurrent()) save({ ...session, refreshToken: tokens.refresh_token });
    return Auth.jwt(tokens.access_token);
  });
}
