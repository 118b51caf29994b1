// Connects the AI SDK's `useChat`, which `kalam-link/ai` keeps in sync with the database, to assistant-ui.
import { useChat } from "@ai-sdk/react";
import {
  type AppendMessage,
  AssistantRuntimeProvider,
  MessageNotSentError,
  useExternalStoreRuntime,
} from "@assistant-ui/react";
import { lastAssistantMessageIsCompleteWithApprovalResponses } from "ai";
import type { KalamChatTransport } from "kalam-link/ai";
import type { Outbox } from "kalam-link/offline";
import { useKalam, useLiveQuery, useSyncedChat } from "kalam-link/react";
import { useEffect, useMemo, useRef, useState } from "react";
import {
  attachmentAdapter,
  attachmentsOf,
  imagesOf,
  storeAttachments,
  textOf,
} from "./attachments";
import { BranchContext } from "./branch-picker";
import { Journal } from "./changes";
import { convertMessage, identity, isUnfinished } from "./convert-message";
import { today } from "./dates";
import { QUESTION_CHARACTERS_MAX, TOO_LONG } from "./message";
import type { Database } from "./schema";
import { WritableThread } from "./thread";
import { useMoves } from "./use-moves";

const ADAPTERS = { attachments: attachmentAdapter };

export function Conversation({
  id,
  transport,
  outbox,
  isOffline,
  drafts,
}: {
  id: string;
  transport: KalamChatTransport;
  outbox: Outbox<Database>;
  isOffline: boolean;
  /** The unsent text of each conversation that is not open. */
  drafts: Map<string, string>;
}) {
  const client = useKalam();
  const chat = useSyncedChat(
    useChat({
      id,
      transport,
      sendAutomaticallyWhen:
        lastAssistantMessageIsCompleteWithApprovalResponses,
    }),
    transport,
  );
  const files = useLiveQuery(
    "SELECT conversation_id, id, message_id, file FROM ai.attachments WHERE conversation_id = $1 ORDER BY id",
    [id],
  ).rows;
  const [failure, setFailure] = useState<string>();
  // Unlike the rows, the messages have the text that is streaming, and lack empty answers.
  const messages = new Map(chat.messages.map((one) => [one.id, one]));
  const moves = useMoves(chat, outbox);

  /** Shows the reason, and keeps the question in the input. */
  function reject(reason: string): never {
    setFailure(reason);
    throw new MessageNotSentError();
  }

  async function onNew(message: AppendMessage) {
    const question = { id: crypto.randomUUID(), text: textOf(message.content) };
    if (!question.text.trim()) reject("Add a question.");
    if (question.text.length > QUESTION_CHARACTERS_MAX) reject(TOO_LONG);
    setFailure(undefined);
    moves.clear();
    const { attachments = [] } = message;
    const documents = attachments.filter(({ type }) => type === "document");
    const hasAttachments = documents.length > 0;
    if (hasAttachments)
      await storeAttachments(client, id, question, documents).catch((error) =>
        reject(`The upload failed: ${error.message}`),
      );
    void chat.sendMessage({
      id: question.id,
      parts: [...imagesOf(attachments), { type: "text", text: question.text }],
      metadata: { date: today(), ...(hasAttachments && { hasAttachments }) },
    });
    location.hash = `conversation=${id}`;
  }

  async function onEdit(message: AppendMessage) {
    const old = messages.get(message.sourceId ?? "");
    if (!old) return;
    const text = textOf(message.content);
    moves.edit(old.id, () => {
      // A failed edit has returned to the input before it is repeated.
      const { composer } = runtime.thread;
      if (composer.getState().text === text) composer.setText("");
      return chat.sendMessage({
        messageId: old.id,
        text,
        files: old.parts.filter((part) => part.type === "file"),
        metadata: { ...Object(old.metadata), date: today() },
      });
    });
  }

  const runtime = useExternalStoreRuntime({
    messages: chat.rows.map((row) =>
      convertMessage(row, messages.get(row.id), files, chat.branchesOf(row.id)),
    ),
    convertMessage: identity,
    adapters: ADAPTERS,
    isLoading: chat.isLoading,
    isRunning: chat.rows.some(isUnfinished),
    hasEarlier: chat.hasMore,
    onLoadEarlier: async () => chat.loadMore(),
    onNew,
    onEdit,
    onReload: async () => moves.regenerate(chat.regenerate),
    onCancel: chat.stop,
    onRespondToToolApproval: async ({ approvalId, approved }) =>
      chat.addToolApprovalResponse({ id: approvalId, approved }),
  });
  useEffect(() => {
    const { composer } = runtime.thread;
    composer.setText(drafts.get(id) ?? "");
    return () => void drafts.set(id, composer.getState().text);
  }, [runtime, drafts, id]);
  // Runs after the draft is restored. `returned` guards against the renders until a dismissal has taken effect.
  const returned = useRef(new Set<string>()).current;
  const { unsent } = chat;
  useEffect(() => {
    const { composer } = runtime.thread;
    if (unsent.length === 0) returned.clear();
    for (const { text, parts, dismiss } of unsent) {
      if (!returned.has(text)) {
        composer.setText(
          [composer.getState().text, text].filter(Boolean).join("\n\n"),
        );
        for (const image of attachmentsOf(parts))
          void composer.addAttachment(image);
      }
      returned.add(text);
      dismiss();
    }
  }, [runtime, unsent, returned]);
  const { select } = moves;
  // The other branches are only on the server.
  const canSelect = !isOffline && !moves.isSelecting;
  const branches = useMemo(() => ({ select, canSelect }), [select, canSelect]);
  // A failed answer shows its own error.
  const error = chat.rows.at(-1)?.status === "failed" ? undefined : chat.error;
  return (
    <AssistantRuntimeProvider runtime={runtime}>
      <BranchContext value={branches}>
        <Journal conversation={id}>
          <WritableThread
            {...(moves.failure ?? { text: failure ?? error?.message })}
          />
        </Journal>
      </BranchContext>
    </AssistantRuntimeProvider>
  );
}
