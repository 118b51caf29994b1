import { KalamChatTransport } from "kalam-link/ai";
import type { Outbox } from "kalam-link/offline";
import { KalamProvider, useKalam, useLiveQuery } from "kalam-link/react";
import { useMemo, useRef, useSyncExternalStore } from "react";
import { Conversation } from "./conversation";
import { ConversationList } from "./conversation-list";
import { IconButton } from "./icon";
import { type Database, keys } from "./schema";
import { Account } from "./shared/account";
import type { User } from "./shared/session";
import { useOfflineClient } from "./shared/use-offline-client";
import { SharedConversation } from "./sharing";
import { TaskList } from "./task-list";
import { Toolbar } from "./toolbar";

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
  const { rows, status } = useLiveQuery(
    "SELECT * FROM ai.conversations ORDER BY position DESC",
    [],
    {
      optimistic: {
        table: "ai.conversations",
        map: (row) => ({ ...row, position: row.position ?? 2n ** 63n - 1n }),
      },
    },
  );
  const [balance] = useLiveQuery("SELECT credits FROM ai.balance").rows;
  const rejected = useSyncExternalStore(outbox.onChange, () => outbox.rejected);
  const client = useKalam();
  const transport = useMemo(
    () => new KalamChatTransport(client, { branches: true }),
    [client],
  );
  // A new conversation has an id before its first question stores it.
  const selected = route.get("conversation");
  const id = useMemo(() => selected ?? crypto.randomUUID(), [selected]);
  const current = rows.find((row) => row.id === id);
  const drafts = useRef(new Map<string, string>()).current;
  const drawer = useRef<HTMLElement>(null);
  return (
    <div className="assistant">
      <aside id="drawer" popover="auto" ref={drawer}>
        <strong>{document.title}</strong>
        <ConversationList
          conversations={rows}
          current={share ? undefined : current ? `conversation=${id}` : "new"}
          isOffline={status === "offline"}
          onNavigate={() => drawer.current?.hidePopover()}
        />
        <footer>
          <p>
            {user.email ?? user.id}
            {balance && <small>{String(balance.credits)} credits</small>}
          </p>
          <button type="button" onClick={onSignOut}>
            Sign out
          </button>
          <Account user={user} />
        </footer>
      </aside>
      <main>
        <header>
          <h1 className="visually-hidden">{document.title}</h1>
          <IconButton icon="menu" label="Menu" popoverTarget="drawer" />
          {current ? (
            <Toolbar key={id} conversation={current} outbox={outbox} />
          ) : (
            <h2>{share ? "A shared conversation" : "New conversation"}</h2>
          )}
          <IconButton icon="tasks" label="Show tasks" popoverTarget="tasks" />
        </header>
        {status === "offline" && (
          <output className="notice">
            Offline. Your questions are sent when you reconnect.
          </output>
        )}
        {rejected.map(({ id, error, patches }) => (
          <p key={id} className="notice" role="alert">
            <span>
              A change was not saved: {error.message}
              {/* The text returns to the input only when its conversation is open. */}
              {patches.map(({ values }) =>
                values?.text ? ` “${values.text}”` : "",
              )}
            </span>
            <button type="button" onClick={() => outbox.retry(id)}>
              Retry
            </button>
            <button type="button" onClick={() => outbox.dismiss(id)}>
              Dismiss
            </button>
          </p>
        ))}
        {share ? (
          <SharedConversation key={share} id={share} />
        ) : (
          <Conversation
            key={id}
            id={id}
            transport={transport}
            outbox={outbox}
            isOffline={status === "offline"}
            drafts={drafts}
          />
        )}
      </main>
      <TaskList outbox={outbox} />
    </div>
  );
}
