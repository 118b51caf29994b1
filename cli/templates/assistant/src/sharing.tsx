// Shares a copy of a conversation with every user who opens its link.
import {
  AssistantRuntimeProvider,
  type ThreadMessageLike,
  useExternalStoreRuntime,
} from "@assistant-ui/react";
import type { UIMessage } from "ai";
import { useKalam, useLiveQuery } from "kalam-link/react";
import { useEffect, useState } from "react";
import { Icon } from "./icon";
import { copyImage } from "./images";
import type { SharedMessages } from "./schema";
import { Form } from "./shared/form";
import { Thread } from "./thread";

const COPIES = "ai.shared_messages";

export function ShareControls({ id }: { id: string }) {
  const client = useKalam();
  const [existing] = useLiveQuery(
    "SELECT * FROM ai.shares WHERE conversation_id = $1",
    [id],
  ).rows;

  const share = async () => {
    const messages = await client.query(
      "SELECT id, role, text, CASE WHEN role = 'user' THEN parts END AS parts FROM ai.messages WHERE conversation_id = $1 AND text <> '' ORDER BY position",
      [id],
    );
    if (!messages.rows().some(({ role }) => role === "assistant"))
      throw new Error("There is no answer to share yet.");
    const files = (
      await client.query(
        "SELECT message_id, file FROM ai.attachments WHERE conversation_id = $1 ORDER BY id",
        [id],
      )
    ).rows();
    const copies: Pick<SharedMessages, "role" | "text" | "attachment">[] = [];
    for (const { id, role, text, parts } of messages.rows()) {
      // A file has the permissions of its row, so the shared row needs its own copy.
      for (const { file } of files.filter((one) => one.message_id === id))
        copies.push({
          role,
          text: "",
          attachment: await client.copyFile("ai.attachments", file, COPIES),
        });
      for (const part of (parts ?? []) as UIMessage["parts"]) {
        const attachment =
          part.type === "file" && (await copyImage(client, part, COPIES));
        if (attachment) copies.push({ role, text: "", attachment });
      }
      copies.push({ role, text, attachment: null });
    }
    const share_id = crypto.randomUUID();
    await client.transaction(async (tx) => {
      await tx.insert("ai.shares", { id: share_id, conversation_id: id });
      await tx.insert(
        COPIES,
        copies.map((copy, position) => ({ ...copy, share_id, position })),
      );
    });
  };

  if (!existing) return <Form button="Share" onSubmit={share} />;
  return (
    <Form
      button="Stop sharing"
      onSubmit={() => client.delete("ai.shares", { conversation_id: id })}
    >
      <a
        className="icon-button"
        href={`#share=${existing.id}`}
        aria-label="Link to the shared copy"
        title="Link to the shared copy"
      >
        <Icon name="link" />
      </a>
    </Form>
  );
}

function convertMessage({
  position,
  role,
  text,
  attachment,
}: SharedMessages): ThreadMessageLike {
  const files = attachment ? [{ table: COPIES, file: attachment }] : [];
  return {
    id: String(position),
    role: role as ThreadMessageLike["role"],
    content: text || [],
    metadata: { custom: { files } },
  };
}

export function SharedConversation({ id }: { id: string }) {
  const client = useKalam();
  const [state, setState] = useState<"opening" | "open" | Error>("opening");
  const { rows, status } = useLiveQuery(
    `SELECT * FROM ${COPIES} WHERE share_id = $1 ORDER BY position`,
    [id],
    { persist: false },
  );
  useEffect(() => {
    client
      .call("ai.open_share", [id], { sync: true })
      .then(() => setState("open"), setState);
  }, [client, id]);
  const runtime = useExternalStoreRuntime({
    messages: rows,
    convertMessage,
    isDisabled: true,
    onNew: async () => {},
  });
  return (
    <AssistantRuntimeProvider runtime={runtime}>
      {state instanceof Error && (
        <p className="notice" role="alert">
          {state.message}
        </p>
      )}
      {state === "open" && status === "live" && rows.length === 0 && (
        <p className="notice" role="alert">
          This conversation is not shared.
        </p>
      )}
      <Thread />
    </AssistantRuntimeProvider>
  );
}
