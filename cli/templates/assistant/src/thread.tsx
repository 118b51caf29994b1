// The messages and the input, built from assistant-ui's primitives.
import {
  AttachmentPrimitive,
  AuiIf,
  ComposerPrimitive,
  ThreadPrimitive,
  useAui,
  useAuiState,
} from "@assistant-ui/react";
import { memo, type ReactNode } from "react";
import { Icon, IconButton } from "./icon";
import { MESSAGES, onEnter } from "./message";
import type { Failure } from "./use-moves";

const SUGGESTIONS = [
  "Plan a weekend in Lisbon",
  "Explain SQL window functions",
  "Move everything that is due today to Friday",
];

export function Thread({ children }: { children?: ReactNode }) {
  return (
    <ThreadPrimitive.Viewport className="thread">
      <div className="messages">
        <ThreadPrimitive.LoadEarlier className="earlier">
          Show earlier messages
        </ThreadPrimitive.LoadEarlier>
        <ThreadPrimitive.Messages components={MESSAGES} />
      </div>
      {children}
    </ThreadPrimitive.Viewport>
  );
}

/** Reads its state from the runtime, so that a streaming answer does not render it again. */
export const WritableThread = memo(({ text, onDelete }: Partial<Failure>) => (
  <Thread>
    <AuiIf condition={({ thread }) => thread.isEmpty}>
      <div className="welcome">
        <p>What can I help with?</p>
        {SUGGESTIONS.map((prompt) => (
          <ThreadPrimitive.Suggestion key={prompt} prompt={prompt}>
            {prompt}
          </ThreadPrimitive.Suggestion>
        ))}
      </div>
    </AuiIf>
    <ThreadPrimitive.ViewportFooter className="bottom">
      <ThreadPrimitive.ScrollToBottom asChild>
        <IconButton icon="down" label="Scroll to the end" />
      </ThreadPrimitive.ScrollToBottom>
      {text && (
        <p className="notice" role="alert">
          <span>{text}</span>
          {onDelete && (
            <button type="button" onClick={onDelete}>
              Delete them
            </button>
          )}
        </p>
      )}
      <Composer />
    </ThreadPrimitive.ViewportFooter>
  </Thread>
));

function Composer() {
  const isRunning = useAuiState(({ thread }) => thread.isRunning);
  const canSend = useAuiState(({ composer }) => composer.canSend);
  // assistant-ui's own controls wait for the running answer, but the topic queues a question behind it.
  const aui = useAui();
  const send = () => aui.composer.send();
  return (
    <ComposerPrimitive.AttachmentDropzone asChild>
      <ComposerPrimitive.Root className="composer">
        <ComposerPrimitive.Attachments components={{ Attachment }} />
        <ComposerPrimitive.Input
          aria-label="Question"
          placeholder="Ask anything"
          maxRows={10}
          cancelOnEscape={false}
          submitMode="none"
          onKeyDown={onEnter(send)}
          autoFocus
        />
        <ComposerPrimitive.AddAttachment asChild>
          <IconButton
            icon="plus"
            label="Attach an image, a PDF or a text file"
          />
        </ComposerPrimitive.AddAttachment>
        {isRunning && (
          <ComposerPrimitive.Cancel asChild>
            <IconButton icon="stop" label="Stop" />
          </ComposerPrimitive.Cancel>
        )}
        {(canSend || !isRunning) && (
          <IconButton
            icon="up"
            label="Send"
            disabled={!canSend}
            onClick={send}
          />
        )}
      </ComposerPrimitive.Root>
    </ComposerPrimitive.AttachmentDropzone>
  );
}

function Attachment() {
  const { name, status, content } = useAuiState(({ attachment }) => attachment);
  const [part] = content ?? [];
  return (
    <AttachmentPrimitive.Root className="attachment">
      {part?.type === "image" ? (
        <img src={part.image} alt="" />
      ) : (
        <Icon name="file" />
      )}
      <span>
        {name}
        {status.type === "incomplete" && <p role="alert">{status.message}</p>}
      </span>
      <AttachmentPrimitive.Remove asChild>
        <IconButton icon="close" label={`Remove ${name}`} />
      </AttachmentPrimitive.Remove>
    </AttachmentPrimitive.Root>
  );
}
