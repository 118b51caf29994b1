// The browser's connection to KalamDB. `kalam dev` sets the URL.
import { type UIMessage, type UseChatOptions, useChat } from "@ai-sdk/react";
import { Auth, createClient, type KalamClient } from "kalam-link";
import { KalamChatTransport } from "kalam-link/ai";
import { useSyncedChat } from "kalam-link/react";
import { useMemo } from "react";

const url = process.env.NEXT_PUBLIC_KALAM_URL ?? "http://127.0.0.1:8080";
const clients = new Map<string, KalamClient>();

/** Returns the tab's client for a user from `signedInUser`. It connects on its first use. */
export function connect(user: string): KalamClient {
  const auth = async () => {
    const response = await fetch("/api/kalam-token", {
      method: "POST",
      body: user,
    });
    if (!response.ok)
      throw new Error(
        `the token route responded with status ${response.status}`,
      );
    return Auth.jwt(await response.text());
  };
  const client =
    clients.get(user) ?? createClient({ url, auth, values: "decoded" });
  // A server renders the pages of all users, so it keeps no clients.
  if (typeof window !== "undefined") clients.set(user, client);
  return client;
}

type ChatOptions<Message extends UIMessage> = Omit<
  Exclude<UseChatOptions<Message>, { chat: unknown }>,
  "transport" | "resume"
> & { id: string; user: string };

/** `useChat` for a stored conversation. Pass the result of `loadChat`, and your other options. */
export function useKalamChat<Message extends UIMessage>({
  user,
  ...options
}: ChatOptions<Message>) {
  const transport = useMemo(() => {
    // The route rejects the request if the cookie belongs to another user by now.
    const api = `/api/chat?user=${encodeURIComponent(user)}`;
    return new KalamChatTransport(connect(user), { api });
  }, [user]);
  return useSyncedChat(useChat<Message>({ ...options, transport }), transport);
}
