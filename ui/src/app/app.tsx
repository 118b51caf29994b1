import { QueryClient, QueryClientProvider } from "@tanstack/react-query";
import { createClient } from "kalam-link";
import {
  type ReactNode,
  useEffect,
  useMemo,
  useState,
  useSyncExternalStore,
} from "react";
import { Router } from "wouter";
import { SignInAgain, SignInPage } from "~/features/sign-in/sign-in";
import {
  CLIENT_OPTIONS,
  type Connection,
  ConnectionContext,
  ROLES,
  type Role,
  session,
} from "~/lib/session-context";
import { Layout } from "./layout";

export function App(): ReactNode {
  const state = useSyncExternalStore(session.onChange, () => session.state);
  if (state.kind === "signed_out") return <SignInPage />;
  return (
    <>
      <Connected key={state.user} user={state.user} role={state.role} />
      {state.kind === "ended" && <SignInAgain user={state.user} />}
    </>
  );
}

/** Provides a separate client and query cache for each signed-in user. */
function Connected({ user, role }: { user: string; role: string }): ReactNode {
  const [client] = useState(() =>
    createClient({ ...CLIENT_OPTIONS, auth: session.authOf(user) }),
  );
  // Sends requests even when the browser reports being offline, because a server on localhost is still reachable.
  const [cache] = useState(
    () =>
      new QueryClient({
        defaultOptions: {
          queries: { retry: false, networkMode: "always" },
          mutations: { networkMode: "always" },
        },
      }),
  );
  const [isOffline, setOffline] = useState(false);
  useEffect(() => {
    client.onDisconnect(() => setOffline(true));
    client.onConnect(() => {
      setOffline(false);
      cache.invalidateQueries({
        predicate: ({ state }) => state.status === "error",
      });
    });
    client.connect().catch(() => setOffline(true));
    return () => void client.disconnect();
  }, [client, cache]);
  const connection = useMemo(
    (): Connection => ({
      client,
      user,
      role,
      isAtLeast: (needed) =>
        ROLES.indexOf(role as Role) >= ROLES.indexOf(needed),
    }),
    [client, user, role],
  );
  return (
    <ConnectionContext value={connection}>
      <QueryClientProvider client={cache}>
        <Router base="/ui">
          <Layout isOffline={isOffline} />
        </Router>
      </QueryClientProvider>
    </ConnectionContext>
  );
}
