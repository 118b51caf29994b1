// Who is signed in, and the client that speaks for them.
import { BrowserSession, type KalamClient } from "kalam-link";
import { createContext, useContext } from "react";

export const session = new BrowserSession();

/** From the fewest rights to the most. */
export const ROLES = ["user", "service", "dba", "system"] as const;
export type Role = (typeof ROLES)[number];

export interface Connection {
  client: KalamClient;
  user: string;
  role: string;
  /** Decides what is offered. The server decides what is allowed. */
  isAtLeast: (role: Role) => boolean;
}

export const ConnectionContext = createContext<Connection | undefined>(
  undefined,
);

export function useConnection(): Connection {
  const connection = useContext(ConnectionContext);
  if (!connection) throw new Error("nobody is signed in");
  return connection;
}
