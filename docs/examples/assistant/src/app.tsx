import type { Outbox } from "kalam-link/offline";
import { KalamProvider, useLiveQuery } from "kalam-link/react";
import { useSyncExternalStore } from "react";
import { Conversation } from "./conversation";
import { type Conversations, type Database, keys } from "./schema";
import { Account } from "./shared/account";
import type { User } from "./shared/session";
import { useOfflineClient } from "./shared/use-offline-client";
import { SharedConversation } from "./sharing";

export function App({ user }: { user: User }) {
  const { client, failure, signOut } = useOfflineClient<Database>(
    "assistant",
    user.id,
    keys,
  );
  if (failure) return <p role="alert">{failure}</p>;
  if (!client) return null;
  return (
    <KalamProvider client={client}>
      <Screen user={user} outbox={client.outbox} onSignOut={signOut} />
    </KalamProvider>
  );
}

function onNavigation(listener: () => void): () => void {
  addEventListener("hashchange", listener);
  return () => removeEventListener("hashchange", listener);
}

function Screen({
  user,
  outbox,
  onSignOut,
}: {
  user: User;
  outbox: Outbox<Database>;
  onSignOut: () => void;
}) {
  const route = new URLSearchParams(
    useSyncExternalStore(onNavigation, () => location.hash).slice(1),
  );
  const share = route.get("share");
  const { rows, status } = useLiveQuery<Conversations>(
    "SELECT * FROM ai.conversations ORDER BY position DESC",
    [],
    {
      optimistic: {
        table: "ai.conversations",
        map: (row) => ({ ...row, position: row.position ?? 2n ** 63n - 1n }),
      },
    },
  );
  const [balance] = useLiveQuery<{ credits: bigint }>(
    "SELECT credits FROM ai.balance",
  ).rows;
  const rejected = useSyncExternalStore(outbox.onChange, () => outbox.rejected);
  const current = rows.find(({ id }) => id === route.get("conversation"));
  return (
    <div className="assistant">
      <aside>
        <h1>{document.title}</h1>
        <nav aria-label="Conversations">
          <a href="#new" aria-current={!current && !share}>
            + New conversation
          </a>
          {rows.map(({ id, title }) => (
            <a
              key={id}
              href={`#conversation=${id}`}
              aria-current={id === current?.id}
            >
              {title}
            </a>
          ))}
        </nav>
        {status === "offline" && (
          <output>Offline. Your questions are sent when you reconnect.</output>
        )}
        {balance && <p>{String(balance.credits)} credits</p>}
        <p>{user.email ?? user.id}</p>
        <Account user={user} />
        <button type="button" onClick={onSignOut}>
          Sign out
        </button>
      </aside>
      <main>
        {rejected.map(({ id, error }) => (
          <p key={id} role="alert">
            A change was not saved: {error.message}{" "}
            <button type="button" onClick={() => outbox.retry(id)}>
              Retry
            </button>{" "}
            <button type="button" onClick={() => outbox.dismiss(id)}>
              Dismiss
            </button>
          </p>
        ))}
        {share ? (
          <SharedConversation key={share} id={share} />
        ) : (
          <Conversation
            key={current?.id}
            conversation={current}
            outbox={outbox}
          />
        )}
      </main>
    </div>
  );
}
