// The credentials of a client. `tokens.ts` turns them into access tokens.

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
 * expires. It is also called after a rejection. If it throws, requests fail with a retryable `MISSING_AUTHORIZATION`.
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
  /**
   * Uses an existing token or API key. The client cannot refresh it, so the connection closes when it expires. Calls then
   * fail with `TOKEN_EXPIRED`.
   */
  jwt: (token: string): AuthKind => ({ kind: "jwt", token }),
  /** Exchanges an OIDC provider's token for a session and refreshes that. The provider needs `allow_exchange`. */
  exchange: (token: string): AuthKind => ({ kind: "exchange", token }),
  /** Sends no credentials. Only requests that need no authentication succeed. */
  none: (): AuthKind => ({ kind: "none" }),
};

/** @internal The provider of a {@link BrowserSession}, which the client can tell when a token must be replaced. */
export interface SessionProvider extends AuthProvider {
  /** Returns the session's token, or a new one if that is `stale`. */
  replace(stale: string | undefined): Promise<AuthKind>;
  isSignedIn(): boolean;
  /** Returns whether this session has deleted the user's account. */
  isDeleted?(): boolean;
  onChange(listener: () => void): () => void;
}
