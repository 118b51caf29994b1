// A plain `useChat` page. Its URL names the conversation and the kind of client.
import { useChat } from "@ai-sdk/react";
import type { UIMessage } from "ai";
import { Auth, createClient } from "kalam-link";
import { chatKeys, KalamChatTransport } from "kalam-link/ai";
import { createOfflineClient } from "kalam-link/offline";
import { useSyncedChat } from "kalam-link/react";
import { memo, StrictMode, useState } from "react";
import { createRoot } from "react-dom/client";

const query = new URLSearchParams(location.search);
const options = {
  url: query.get("url") ?? "",
  auth: Auth.basic("ada", query.get("password") ?? ""),
  reconnect: { delayFirstMs: 20, delayMaxMs: 100 },
};
const client = query.has("offline")
  ? await createOfflineClient({
      ...options,
      name: "chat",
      user: "ada",
      keys: chatKeys,
    })
  : createClient(options);
const transport = new KalamChatTransport(client);
const rendered = new Set<string>();
Object.assign(globalThis, { client, rendered });

const Message = memo(({ message }: { message: UIMessage }) => {
  rendered.add(message.id);
  return <li>{JSON.stringify(message)}</li>;
});

function Chat({ id }: { id: string }) {
  const chat = useSyncedChat(useChat({ id, transport }), transport);
  return (
    <form
      onSubmit={(event) => {
        event.preventDefault();
        void chat.sendMessage({
          text: String(new FormData(event.currentTarget).get("text")),
        });
      }}
    >
      <input name="text" />
      <output>{chat.error?.message ?? chat.status}</output>
      <button type="button" onClick={chat.stop}>
        Stop
      </button>
      {chat.hasMore && (
        <button type="button" onClick={chat.loadMore}>
          More
        </button>
      )}
      <ol>
        {chat.messages.map((message) => (
          <Message key={message.id} message={message} />
        ))}
      </ol>
    </form>
  );
}

function App() {
  const [isAway, setAway] = useState(false);
  return (
    <>
      <button type="button" onClick={() => setAway(!isAway)}>
        Switch
      </button>
      <Chat id={isAway ? "another" : (query.get("id") ?? "")} />
    </>
  );
}

createRoot(document.body).render(
  <StrictMode>
    <App />
  </StrictMode>,
);
