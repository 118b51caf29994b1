// The browser session, and the React context that provides the signed-in user and their client.
import {
  BrowserSession,
  type ClientOptions,
  type KalamClient,
  type Queries,
} from "kalam-link";
import { createContext, useContext } from "react";

export const session = new BrowserSession({ name: "admin" });

/** Returns the headers that authenticate a `fetch` as the signed-in user. */
export async function authHeaders(
  user: string,
): Promise<Record<string, string>> {
  const auth = await session.authOf(user)();
  return auth.kind === "jwt" ? { authorization: `Bearer ${auth.token}` } : {};
}

/** The client options that every screen relies on. */
export const CLIENT_OPTIONS: ClientOptions = {
  url: location.origin,
  bigint: "string",
  timestamps: "string",
  reconnect: { delayMaxMs: 3_000 },
};

/** The roles, from least to most privileged. */
export const ROLES = ["user", "service", "dba", "system"] as const;
export type Role = (typeof ROLES)[number];

export interface Connection {
  client: KalamClient;
  user: string;
  role: string;
  /** Checks the user's role. This only controls what the UI shows: the server enforces permissions. */
  isAtLeast: (role: Role) => boolean;
}

export const ConnectionContext = createContext<Connection | undefined>(
  undefined,
);

export function useConnection(): Connection {
  const connection = useContext(ConnectionContext);
  if (!connection) throw new Error("no user is signed in");
  return connection;
}

/** Returns the query methods that impersonate `user`. An empty name means the signed-in user. */
export function useQueriesAs(user: string): Queries {
  const { client } = useConnection();
  return user ? client.as(user) : client;
}
