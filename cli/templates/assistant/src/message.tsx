import {
  ActionBarPrimitive,
  ComposerPrimitive,
  MessagePrimitive,
  type ReasoningMessagePartProps,
  type TextMessagePartProps,
  useAui,
  useAuiState,
} from "@assistant-ui/react";
import type { FileUIPart } from "ai";
import type { FileInfo } from "kalam-link";
import type { KeyboardEvent } from "react";
import { StoredFile } from "./attachments";
import { BranchPicker, type Versions } from "./branch-picker";
import { Changes } from "./changes";
import { IconButton } from "./icon";
import { Markdown } from "./markdown";
import { ToolCall } from "./tool-call";

/** The custom metadata of a message in assistant-ui. */
export type Details = {
  versions?: Versions;
  note?: string;
  failure?: string;
  images?: FileUIPart[];
  files?: { table: string; file: FileInfo }[];
};

// The table `ai.messages` enforces the same limit.
export const QUESTION_CHARACTERS_MAX = 50_000;
export const TOO_LONG =
  "A question can have 50,000 characters. Attach longer text as a file.";

export const MESSAGES = {
  UserMessage: Question,
  AssistantMessage: Answer,
  EditComposer: Editor,
};
// assistant-ui's own component collapses the indentation of pasted code.
const QUESTION_PARTS = {
  Text: ({ text }: TextMessagePartProps) => <p>{text}</p>,
};
const PARTS = { Text: Markdown, Reasoning, tools: { Fallback: ToolCall } };

const useDetails = () =>
  useAuiState(({ message }) => message.metadata.custom as Details);

function Question() {
  const { files, images, versions } = useDetails();
  const canEdit = useAuiState(({ thread }) => thread.capabilities.edit);
  return (
    <MessagePrimitive.Root className="question">
      {files?.map((one) => (
        <StoredFile key={one.file.id} {...one} />
      ))}
      {images?.[0] && (
        <div className="images">
          {images.map(({ url, filename }) => (
            <img key={url} src={url} alt={filename ?? "Attachment"} />
          ))}
        </div>
      )}
      <div className="bubble">
        <MessagePrimitive.Parts components={QUESTION_PARTS} />
      </div>
      {canEdit && (
        <footer>
          <Copy />
          <ActionBarPrimitive.Edit asChild>
            <IconButton icon="edit" label="Edit" />
          </ActionBarPrimitive.Edit>
          <BranchPicker versions={versions} />
        </footer>
      )}
    </MessagePrimitive.Root>
  );
}

/** Returns a key handler that sends on Enter, except on a touch screen. */
export const onEnter = (send: () => void) => (event: KeyboardEvent) => {
  if (
    event.key !== "Enter" ||
    event.shiftKey ||
    matchMedia("(pointer: coarse)").matches
  )
    return;
  // This Enter belongs to an input method. Safari reports that only through the key code.
  if (event.nativeEvent.isComposing || event.keyCode === 229) return;
  event.preventDefault();
  send();
};

function Editor() {
  const isTooLong = useAuiState(
    ({ composer }) => composer.text.length > QUESTION_CHARACTERS_MAX,
  );
  const canSave = useAuiState(({ composer }) => composer.canSend) && !isTooLong;
  // assistant-ui's own controls wait for the running answer, but an edit replaces that answer.
  const aui = useAui();
  const save = () => canSave && aui.composer.send();
  return (
    <ComposerPrimitive.Root className="composer editor">
      <ComposerPrimitive.Input
        aria-label="Edited text"
        maxRows={12}
        submitMode="none"
        onKeyDown={onEnter(save)}
        addAttachmentOnPaste={false}
        autoFocus
      />
      <small>{isTooLong ? TOO_LONG : "The current version is kept."}</small>
      <ComposerPrimitive.Cancel>Cancel</ComposerPrimitive.Cancel>
      <button type="button" disabled={!canSave} onClick={save}>
        Save
      </button>
    </ComposerPrimitive.Root>
  );
}

function Answer() {
  const { note, failure, versions } = useDetails();
  const isRunning = useAuiState(
    ({ message }) => message.status?.type === "running",
  );
  const hasActions = !isRunning && !failure;
  const canRepeat = useAuiState(
    ({ thread, message }) => thread.capabilities.reload && message.isLast,
  );
  return (
    <MessagePrimitive.Root className="answer">
      <MessagePrimitive.Parts components={PARTS} />
      <Changes />
      {failure && (
        <p className="notice" role="alert">
          <span>{failure}</span>
          {canRepeat && (
            <ActionBarPrimitive.Reload>Retry</ActionBarPrimitive.Reload>
          )}
        </p>
      )}
      <footer>
        <BranchPicker versions={versions} />
        <output>{note}</output>
        {hasActions && <Copy />}
        {hasActions && canRepeat && (
          <ActionBarPrimitive.Reload asChild>
            <IconButton icon="repeat" label="Regenerate" />
          </ActionBarPrimitive.Reload>
        )}
      </footer>
    </MessagePrimitive.Root>
  );
}

function Copy() {
  const isCopied = useAuiState(({ message }) => message.isCopied);
  return (
    <ActionBarPrimitive.Copy asChild>
      <IconButton icon={isCopied ? "check" : "copy"} label="Copy" />
    </ActionBarPrimitive.Copy>
  );
}

function Reasoning({ text }: ReasoningMessagePartProps) {
  return (
    <details>
      <summary>Reasoning</summary>
      <p>{text}</p>
    </details>
  );
}
