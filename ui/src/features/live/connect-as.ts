// Opens a second connection with a user token. A subscription on it is exactly the one that the user's app would get,
// and the server audits the token and closes the connection when either account changes.
import { Auth, createClient, type KalamClient, KalamError } from "kalam-link";
import { authHeaders, CLIENT_OPTIONS } from "~/lib/session-context";

/** The client asks for credentials several times while it connects, and each new token costs an audit record. */
const REUSE_MS = 5_000;

/**
 * Returns a client that runs as `user` until `signal` is aborted. Calls `onDenied` if the server later refuses to renew
 * the token, for example because the user was dropped.
 */
export async function connectAs(
  user: string,
  caller: string,
  signal: AbortSignal,
  onDenied: (error: Error) => void,
): Promise<KalamClient> {
  let token = await requestToken(user, caller, signal);
  let issuedAt = performance.now();
  signal.throwIfAborted();
  const auth = async () => {
    if (performance.now() - issuedAt > REUSE_MS) {
      token = await requestToken(user, caller, signal).catch((error) => {
        if (error instanceof KalamError && !error.retryable) onDenied(error);
        throw error;
      });
      issuedAt = performance.now();
    }
    return Auth.jwt(token);
  };
  const client = createClient({ ...CLIENT_OPTIONS, auth });
  signal.addEventListener("abort", () => {
    client.disconnect();
    // If the request fails, the token still expires, and no copy of it is kept.
    post("logout", { headers: { authorization: `Bearer ${token}` } }).catch(
      () => {},
    );
  });
  return client;
}

async function requestToken(
  user: string,
  caller: string,
  signal: AbortSignal,
): Promise<string> {
  const response = await post("token", {
    headers: {
      ...(await authHeaders(caller)),
      "content-type": "application/json",
    },
    body: JSON.stringify({ user }),
    signal,
  });
  const { ok, status } = response;
  const body = await response.json().catch(() => undefined);
  if (ok && body) return body.access_token;
  throw new KalamError({
    code:
      typeof body?.error === "string" ? body.error.toUpperCase() : "PROTOCOL",
    message: body?.message ?? `The token request failed with status ${status}.`,
    hint:
      status === 404
        ? "Live can run only as an account with the role user; use SQL Studio for other accounts"
        : undefined,
    retryable: status === 429 || status >= 500,
  });
}

/** Cookies are omitted in both directions, because a logout would otherwise clear those of the signed-in user. */
function post(route: string, request: RequestInit): Promise<Response> {
  return fetch(`/v1/api/auth/${route}`, {
    ...request,
    method: "POST",
    credentials: "omit",
  });
}
