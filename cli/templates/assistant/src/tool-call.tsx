// Shows a tool call, and asks for approval if its tool needs that.
import {
  type ToolCallMessagePartProps,
  useAuiState,
} from "@assistant-ui/react";
import { useAction } from "./shared/use-action";

export function ToolCall(call: ToolCallMessagePartProps) {
  const { toolName, args, result, approval } = call;
  // A later question leaves the call unanswered.
  const isLast = useAuiState(({ message }) => message.isLast);
  if (approval && approval.approved === undefined && isLast)
    return <Approval {...call} />;
  if (toolName === "sql") return <Statement {...call} />;
  const isSearch = toolName === "search_conversations" && Array.isArray(result);
  return (
    <details>
      <summary>
        {isSearch
          ? `Searched your conversations for “${args.query}”`
          : `${labelOf(toolName)}${outcomeOf(call)}`}
      </summary>
      <p>
        {isSearch
          ? result
              .map(({ title, excerpt }) => `${title}: ${excerpt}`)
              .join("\n\n") || "No results."
          : JSON.stringify({ args, result }, null, 2)}
      </p>
    </details>
  );
}

function Statement({ args, result, isError }: ToolCallMessagePartProps) {
  const { error, changed } = Object(result);
  let summary = changed ? "Changed your tasks" : "Looked at your tasks";
  if (error || isError) summary = "A statement on your tasks failed";
  return (
    <details>
      <summary>{summary}</summary>
      <p>{[args.sql, error].filter(Boolean).join("\n\n")}</p>
    </details>
  );
}

function Approval({
  toolName,
  args,
  respondToApproval,
}: ToolCallMessagePartProps) {
  const isRunning = useAuiState(({ thread }) => thread.isRunning);
  const { run, failure } = useAction();
  const button = (approved: boolean) => ({
    disabled: isRunning,
    onClick: () => run(() => respondToApproval({ approved })),
  });
  return (
    <section className="approval" aria-label="Approval">
      <small>The assistant needs your approval</small>
      <strong>{labelOf(toolName)}</strong>
      <dl>
        {Object.entries(args).map(([name, value]) => (
          <div key={name}>
            <dt>{labelOf(name)}</dt>
            <dd>{typeof value === "string" ? value : JSON.stringify(value)}</dd>
          </div>
        ))}
      </dl>
      {failure && <p role="alert">{failure}</p>}
      <button type="button" {...button(false)}>
        Deny
      </button>
      <button type="button" {...button(true)}>
        Allow
      </button>
    </section>
  );
}

const labelOf = (name: string) =>
  name.charAt(0).toUpperCase() + name.slice(1).replaceAll("_", " ");

function outcomeOf({ approval, isError }: ToolCallMessagePartProps): string {
  if (isError) return ": failed";
  if (!approval) return "";
  if (approval.approved === undefined) return ": skipped";
  return approval.approved ? ": allowed" : ": denied";
}
