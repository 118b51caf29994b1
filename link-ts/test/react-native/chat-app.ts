// A chat that runs in Hermes. The test calls its actions.
import "./runtime.js";
import "./chat-globals.js";
import { useChat } from "@ai-sdk/react";
import { Auth, createClient } from "kalam-link";
import { KalamChatTransport } from "kalam-link/ai";
import { useSyncedChat } from "kalam-link/react";
import { createElement } from "react";
import { create } from "react-test-renderer";
import { serve } from "./runtime.js";

let send: (text: string) => Promise<void>;
let app: ReturnType<typeof create>;

function Chat({ transport }: { transport: KalamChatTransport }): string {
  const chat = useSyncedChat(useChat({ id: "phone", transport }), transport);
  if (chat.error) throw chat.error;
  send = (text) => chat.sendMessage({ text });
  const texts = chat.messages.map(({ parts }) =>
    parts.map((part) => (part.type === "text" ? part.text : "")).join(""),
  );
  return [chat.isLoading ? "loading" : chat.status, ...texts].join();
}

serve({
  open: (url: string, user: string, password: string) => {
    const client = createClient({ url, auth: Auth.basic(user, password) });
    app = create(
      createElement(Chat, { transport: new KalamChatTransport(client) }),
    );
  },
  send: (text: string) => send(text),
  read: () => String(app.toJSON()),
});
