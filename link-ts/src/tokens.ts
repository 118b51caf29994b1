// Performs the steps of the core's token machine: calls the `auth` function, signs in and refreshes.
import type { AuthKind, AuthProvider, SessionProvider } from "./auth.js";
import { claimsOf } from "./base64.js";
import { invalid, typeName } from "./build-statements.js";
import { Login, TokenMachine, TokenNeed, TokenStep } from "./core.js";
import { KalamError, unlessAborted } from "./errors.js";
import type { RawResponse } from "./failover.js";
import { type Http, type LoginResponse, responseError } from "./http.js";

const LOGINS: Record<AuthKind["kind"], Login> = {
  none: Login.None,
  jwt: Login.Token,
  basic: Login.Password,
  exchange: Login.Exchange,
};

/** How long a caller waits for another caller's renewal, on a platform that may have cancelled it. */
const FOREIGN_RENEWAL_MS_MAX = 3_000;

/** The tokens that HTTP requests and the WebSocket share. Concurrent callers share one renewal. */
export class TokenSource {
  readonly #http: Http;
  /** Whether the platform cancels a renewal when the request that has started it ends. */
  readonly #cancelsIo: boolean;
  readonly #auth: AuthKind | (AuthProvider & Partial<SessionProvider>);
  #machine: TokenMachine | undefined;
  #renewal: Promise<string | undefined> | undefined;
  /** The renewal that was in flight when the application reconnected, which may belong to the previous user. */
  #outdated: Promise<unknown> | undefined;
  /** The credentials and the sign-in that were requested while the core was loading. */
  #early: [Promise<AuthKind>, Promise<LoginResponse | undefined>] | undefined;
  /** The error of the last sign-in or refresh. */
  #error: unknown;
  /** The subject of the last token. Unlike the machine's token, it remains while a renewal fails. */
  #user: unknown;

  constructor(http: Http, auth: AuthKind | AuthProvider, cancelsIo = false) {
    this.#cancelsIo = cancelsIo;
    this.#http = http;
    this.#auth = auth;
  }

  /** Whether asking again later can help after the credentials were rejected. */
  get mayChange(): boolean {
    return this.#machine?.mayChange() ?? false;
  }

  /** Whether the `auth` function has been used, so that its next result may belong to another user. */
  get maySwitchUser(): boolean {
    return typeof this.#auth === "function" && !!this.#machine;
  }

  /** Allows a rejected password to be sent again. */
  allowPassword(): void {
    this.#machine?.allowPassword();
  }

  /** Makes the next connection call the `auth` function, even if the result of an earlier call is still in flight. */
  expectOtherUser(): void {
    if (typeof this.#auth !== "function") return;
    this.#outdated = this.#renewal;
    this.#early = undefined;
  }

  /**
   * Returns a function that throws if the user has changed since its first call with a known user. An operation with several
   * requests calls it before each, once the token is known, so that the operation never continues as another user.
   */
  newUserCheck(): () => void {
    let user: unknown;
    return () => {
      user ??= this.#user;
      if (user !== this.#user)
        throw new KalamError({
          code: "INVALID_CREDENTIALS",
          message: "the user who started the operation is no longer signed in",
          outcome: "unknown",
          retryable: false,
        });
    };
  }

  /** Starts the first sign-in, so that it overlaps with loading the core. */
  begin(): void {
    if (this.#machine || this.#early || this.#cancelsIo) return;
    const auth = this.#provided(undefined).then(checked);
    this.#early = [auth, auth.then((known) => this.#signIn(known))];
    // The first renewal receives the error.
    this.#early[1].catch(() => {});
  }

  /** Returns a token, or `undefined` for an anonymous client. `last` is the caller's last token. Needs the core. */
  async get(need: TokenNeed, last?: string): Promise<string | undefined> {
    const auth = this.#auth;
    const isProvided = typeof auth === "function";
    this.#machine ??= new TokenMachine(isProvided);
    const machine = this.#machine;
    const isSignedOut = isProvided && auth.isSignedIn?.() === false;
    if (!isSignedOut && machine.isUsable(need, last, Date.now()))
      return machine.token();
    const running = this.#renewal;
    if (!running) {
      const renewal = this.#renew(machine, need).finally(() => {
        if (this.#renewal === renewal) this.#renewal = undefined;
      });
      this.#renewal = renewal;
      return renewal;
    }
    if (!(this.#cancelsIo && (await isCancelled(running)))) return running;
    if (this.#renewal === running) this.#renewal = undefined;
    return this.get(need, last);
  }

  /** Like `get`, but never returns the result of an outdated renewal. */
  async getForSocket(
    need: TokenNeed,
    last?: string,
  ): Promise<string | undefined> {
    const token = this.get(need, last);
    const renewal = this.#renewal;
    await token.catch(() => {});
    return renewal && renewal === this.#outdated
      ? this.getForSocket(TokenNeed.Connect, last)
      : token;
  }

  /** Sends a request with a token. If the server rejects the token, sends it once more with a new one. */
  async send<T extends RawResponse | undefined>(
    request: (token: string | undefined) => Promise<T>,
    signal?: AbortSignal,
    need = TokenNeed.Call,
  ): Promise<T> {
    const token = await unlessAborted(this.get(need), signal);
    const response = await request(token);
    if (!token || !this.#machine?.shouldRenewAfter(response?.status ?? 0))
      return response;
    const renewing = this.get(TokenNeed.Rejected, token).catch(() => undefined);
    const fresh = await unlessAborted(renewing, signal);
    return fresh === undefined ? response : request(fresh);
  }

  /** Returns a provider of the tokens of another user, which it requests with these credentials. */
  ofUser(user: string, loadCore: () => Promise<void>): AuthProvider {
    const request = {
      path: "/v1/api/auth/token",
      body: JSON.stringify({ user }),
    };
    const replace = async (): Promise<AuthKind> => {
      await loadCore();
      const response = await this.send((token) =>
        this.#http.post({ ...request, token }),
      );
      const token = (response.json as LoginResponse | undefined)?.access_token;
      if (!token) throw responseError(response);
      return { kind: "jwt", token };
    };
    // Unlike a plain function, a session reports errors that cannot be retried.
    return Object.assign(replace, { replace, isSignedIn: () => true });
  }

  async #renew(
    machine: TokenMachine,
    need: TokenNeed,
  ): Promise<string | undefined> {
    let [early, session] = this.#early ?? [];
    this.#early = undefined;
    const stale = machine.isStale(need, Date.now())
      ? machine.token()
      : undefined;
    const auth = await (early ?? this.#provided(stale).then(checked));
    const login = LOGINS[auth.kind];
    const text = auth.kind === "jwt" ? auth.token : JSON.stringify(auth);
    let step = machine.renew(need, login, text, Date.now());
    while (step === TokenStep.Refresh || step === TokenStep.SignIn) {
      try {
        session ??=
          step === TokenStep.Refresh
            ? this.#http.refresh(machine.refreshToken())
            : this.#signIn(auth);
        const tokens = (await session) as LoginResponse;
        machine.signedIn(tokens.access_token, tokens.refresh_token, Date.now());
        step = TokenStep.Ready;
      } catch (error) {
        this.#error = error;
        const { retryable, status = 0 } = error as KalamError;
        step = machine.failed(retryable ? 0 : status, Date.now());
      }
      session = undefined;
    }
    if (step === TokenStep.Ready) {
      this.#user = claimsOf(machine.token())?.sub;
      return machine.token();
    }
    if (step === TokenStep.RequestFailed) throw this.#error;
    throw new KalamError(
      step === TokenStep.Expired
        ? {
            code: "TOKEN_EXPIRED",
            message: "the token has expired",
            hint: "set `auth` to a function that fetches new tokens",
          }
        : {
            code: "INVALID_CREDENTIALS",
            message: "the server rejected the token",
          },
    );
  }

  async #signIn(auth: AuthKind): Promise<LoginResponse | undefined> {
    if (auth.kind === "basic")
      return this.#http.login(auth.user, auth.password);
    return auth.kind === "exchange"
      ? this.#http.exchange(auth.token)
      : undefined;
  }

  async #provided(stale: string | undefined): Promise<AuthKind> {
    const auth = this.#auth;
    if (typeof auth !== "function") return auth;
    // A session reports its own errors, such as an unreachable server.
    if (auth.isSignedIn && auth.replace) return auth.replace(stale);
    try {
      return await auth();
    } catch (cause) {
      throw new KalamError({
        code: "MISSING_AUTHORIZATION",
        message: `the \`auth\` function failed: ${String(cause)}`,
        retryable: true,
        cause,
      });
    }
  }
}

/** Waits for another request's renewal. Depending on its version, workerd rejects a cancelled promise or never settles it. */
function isCancelled(renewal: Promise<unknown>): Promise<boolean> {
  return new Promise((resolve) => {
    const timer = setTimeout(() => resolve(true), FOREIGN_RENEWAL_MS_MAX);
    renewal
      .then(
        () => false,
        (error) => !(error instanceof KalamError),
      )
      .then(resolve)
      .then(() => clearTimeout(timer));
  });
}

/** Validates credentials on use, so that a module can create a client in a build that lacks its secrets. */
function checked(auth: AuthKind): AuthKind {
  if (!(auth?.kind in LOGINS))
    throw invalid(
      "`auth` must be Auth.basic, Auth.jwt, Auth.exchange or Auth.none",
    );
  if (auth.kind === "none") return auth;
  const fields =
    auth.kind === "basic"
      ? { user: auth.user, password: auth.password }
      : { token: auth.token };
  for (const [name, value] of Object.entries(fields))
    if (typeof value !== "string")
      throw invalid(
        `the ${name} of Auth.${auth.kind} must be a string, but is ${typeName(value)}`,
      );
  return auth;
}
