import { createOfflineClient, type OfflineClient } from "kalam-link/offline";
import { KalamProvider } from "kalam-link/react";
import { useEffect, useState, useSyncExternalStore } from "react";
import { Chat } from "./chat";
import type { Database } from "./schema";
import { freshToken, onSessionChange, readSession, signOut } from "./session";
import { SignIn } from "./sign-in";

export function App() {
  const user = useSyncExternalStore(onSessionChange, () => readSession()?.user);
  return user ? <SignedIn key={user} user={user} /> : <SignIn />;
}

function SignedIn({ user }: { user: string }) {
  const [client, setClient] = useState<OfflineClient<Database>>();
  const [failure, setFailure] = useState<string>();
  useEffect(() => {
    let isMounted = true;
    const url = readSession()?.urls ?? [];
    const opening = createOfflineClient<Database>({
      url,
      auth: freshToken,
      name: "chat",
      user,
    });
    opening.then(
      (opened) => isMounted && setClient(opened),
      (error) => setFailure(String(error)),
    );
    return () => {
      isMounted = false;
      opening.then((opened) => opened.close()).catch(() => {});
    };
  }, [user]);
  if (failure) return <p role="alert">{failure}</p>;
  if (!client) return null;

  const eraseAndSignOut = async () => {
    const discardPending = client.outbox.pending.length > 0;
    if (discardPending && !confirm("Discard the unsent messages?")) return;
    await client.erase({ discardPending });
    signOut();
  };
  return (
    <KalamProvider client={client}>
      <Chat
        user={user}
        outbox={client.outbox}
        onSignOut={() =>
          eraseAndSignOut().catch((error) => setFailure(String(error)))
        }
      />
    </KalamProvider>
  );
}
