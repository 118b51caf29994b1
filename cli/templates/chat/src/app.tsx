import { KalamProvider } from "kalam-link/react";
import { Chat } from "./chat";
import type { Database } from "./schema";
import type { User } from "./shared/session";
import { useOfflineClient } from "./shared/use-offline-client";

export function App({ user }: { user: User }) {
  const { client, failure, signOut } = useOfflineClient<Database>(
    "chat",
    user.id,
  );
  if (failure) return <p role="alert">{failure}</p>;
  if (!client) return null;
  return (
    <KalamProvider client={client}>
      <Chat
        user={user.id}
        email={user.email}
        outbox={client.outbox}
        onSignOut={signOut}
      />
    </KalamProvider>
  );
}
