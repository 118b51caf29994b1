// Credentials, and the cache that turns them into access tokens.
import { KalamError } from "./errors.js";
import type { Http, LoginResponse } from "./http.js";

/**
 * The credentials of a client. Create them with {@link Auth}.
 *
 * @example
 * ```ts
 * const auth: AuthKind = Auth.basic("alice", "Secret123!");
 * createClient({ url: "http://localhost:8080", auth });
 * ```
 */
export type AuthKind =
  | { kind: "none" }
  | { kind: "basic"; user: string; password: string }
  | { kind: "jwt"; token: string }
  | { kind: "exchange"; token: string };

/**
 * A function that supplies credentials. The client calls it for every connection attempt, and before the current token
 * expires.
 *
 * @example
 * ```ts
 * const auth: AuthProvider = async () => {
 *   const response = await fetch("/token");
 *   return Auth.jwt(await response.text());
 * };
 * createClient({ url: "http://localhost:8080", auth });
 * ```
 */
export type AuthProvider = () => AuthKind | Promise<AuthKind>;

/**
 * Constructors for the `auth` option of {@link createClient}.
 *
 * @example
 * ```ts
 * createClient({ url, auth: Auth.basic("alice", "Secret123!") });
 * createClient({ url, auth: async () => Auth.jwt(await freshToken()) });
 * ```
 */
export const Auth = {
  /** Signs in with a password once, then uses access tokens and refreshes them automatically. */
  basic: (user: string, password: string): AuthKind => ({
    kind: "basic",
    user,
    password,
  }),
  /** Uses an existing token or API key. The client cannot refresh it, so the connection closes when it expires. */
  jwt: (token: string): AuthKind => ({ kind: "jwt", token }),
  /** Exchanges an OIDC provider's token for a session and refreshes that. The provider needs `allow_exchange`. */
  exchange: (token: string): AuthKind => ({ kind: "exchange", token }),
  /** Sends no credentials. Only requests that need no authentication succeed. */
  none: (): AuthKind => ({ kind: "none" }),
};

/** The reason for requesting a token. See `ask` in the core. */
export type TokenReason = "use" | "dial" | "expiring" | "refused";

/** The token cache that HTTP requests and the WebSocket share. At most one sign-in or refresh is in flight. */
export class TokenSource {
  readonly #http: Http;
  readonly #auth: AuthKind | AuthProvider;
  /** Returns the time at which a token should be refreshed, in milliseconds since the Unix epoch. */
  readonly #refreshAt: (token: string) => number | undefined;
  #access: string | undefined;
  /** The refresh token, which is used only while `auth` has the credentials that started its session. */
  #session: { refresh: string; credentials: string } | undefined;
  #inFlight: Promise<string | undefined> | undefined;
  /** The token prefetched by `begin`, which the first `get` returns. */
  #prefetched: Promise<string | undefined> | undefined;
  /** Whether retrying rejected credentials can help. Never for a password, because retries would lock the account. */
  mayChange = false;

  constructor(
    http: Http,
    auth: AuthKind | AuthProvider,
    refreshAt: (token: string) => number | undefined,
  ) {
    this.#http = http;
    this.#auth = auth;
    this.#refreshAt = refreshAt;
  }

  /** Starts fetching the first token, so that the request overlaps with loading the core. */
  begin(): void {
    if (this.#access || this.#inFlight || this.#prefetched) return;
    this.#prefetched = this.#fetch("dial");
    // The first caller of `get` receives the error.
    this.#prefetched.catch(() => {});
  }

  /** Returns a token, or `undefined` for an anonymous client. `rejected` is a token that the server has rejected. */
  async get(
    reason: TokenReason,
    rejected?: string,
  ): Promise<string | undefined> {
    if (this.#prefetched) {
      this.#inFlight = this.#clearWhenSettled(this.#prefetched);
      this.#prefetched = undefined;
      return this.#inFlight;
    }
    const cached = this.#access;
    const wantsFresh = reason === "expiring" || reason === "refused";
    // Call the `auth` function even if a token is cached, because it may now return a different user.
    const mustCallProvider =
      reason === "dial" && typeof this.#auth === "function";
    const isUsable =
      cached !== undefined && !mustCallProvider && !this.#isDue(cached);
    // Another caller may already have replaced the rejected token.
    if (
      isUsable &&
      (!wantsFresh || (rejected !== undefined && cached !== rejected))
    )
      return cached;
    this.#inFlight ??= this.#clearWhenSettled(this.#fetch(reason));
    return this.#inFlight;
  }

  /** Clears the in-flight request once `fetching` settles. */
  #clearWhenSettled(
    fetching: Promise<string | undefined>,
  ): Promise<string | undefined> {
    return fetching.finally(() => {
      this.#inFlight = undefined;
    });
  }

  #isDue(token: string): boolean {
    const at = this.#refreshAt(token);
    return at !== undefined && at <= Date.now();
  }

  async #fetch(reason: TokenReason): Promise<string | undefined> {
    const isFixed = typeof this.#auth !== "function";
    const auth = isFixed ? this.#auth : await this.#provided();
    this.mayChange = !isFixed && auth.kind !== "basic";
    const credentials = JSON.stringify(auth);
    if (this.#session?.credentials !== credentials) this.#session = undefined;
    switch (auth.kind) {
      case "none":
        this.#access = undefined;
        return undefined;
      case "jwt":
        if (isFixed && (reason === "expiring" || reason === "refused"))
          throw this.#cannotRefresh(auth.token, reason);
        this.#access = auth.token;
        return auth.token;
      case "basic":
        if (reason === "refused") this.#session = undefined;
        return this.#signIn(credentials, () =>
          this.#http.login(auth.user, auth.password),
        );
      case "exchange":
        return this.#signIn(credentials, () => this.#http.exchange(auth.token));
      default:
        auth satisfies never;
        throw new KalamError({
          code: "INVALID_INPUT",
          message:
            "`auth` must be Auth.basic, Auth.jwt, Auth.exchange or Auth.none",
        });
    }
  }

  #cannotRefresh(token: string, reason: TokenReason): KalamError {
    if (reason === "refused" && !this.#isDue(token))
      return new KalamError({
        code: "INVALID_CREDENTIALS",
        message: "the server rejected the token",
      });
    return new KalamError({
      code: "TOKEN_EXPIRED",
      message: "the token has expired",
      hint: "set `auth` to a function that fetches new tokens",
    });
  }

  async #provided(): Promise<AuthKind> {
    if (typeof this.#auth !== "function") return this.#auth;
    try {
      return await this.#auth();
    } catch (cause) {
      throw new KalamError({
        code: "MISSING_AUTHORIZATION",
        message: `the \`auth\` function failed: ${String(cause)}`,
        retryable: true,
        cause,
      });
    }
  }

  /** Refreshes the session, or starts a new one if there is none or it has expired. */
  async #signIn(
    credentials: string,
    start: () => Promise<LoginResponse>,
  ): Promise<string> {
    this.#access = undefined;
    // The session survives a network error here: the token that started it may have expired long ago.
    const refreshed =
      this.#session &&
      (await this.#http
        .refresh(this.#session.refresh)
        .catch(ignoreUnauthorized));
    this.#session = undefined;
    const tokens = refreshed ?? (await start());
    this.#session = { refresh: tokens.refresh_token, credentials };
    this.#access = tokens.access_token;
    return this.#access;
  }
}

/** Ignores a 401 and rethrows every other error. */
export function ignoreUnauthorized(error: KalamError): undefined {
  if (error.status !== 401) throw error;
}
