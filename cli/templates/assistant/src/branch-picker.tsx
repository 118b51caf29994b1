// Switches between the versions of a message. assistant-ui's own picker needs all branches in memory.
import { useAuiState } from "@assistant-ui/react";
import { createContext, use, useEffect, useRef } from "react";
import { IconButton } from "./icon";

export interface Versions {
  index: number;
  count: number;
}

interface Branches {
  select: (messageId: string, index: number) => void;
  canSelect: boolean;
}

export const BranchContext = createContext<Branches | undefined>(undefined);

/** The last button that was pressed. Another version of an answer has new elements, which take over the focus. */
let pressed: { parentId: string | null; step: number } | undefined;

export function BranchPicker({ versions }: { versions?: Versions }) {
  if (!versions || versions.count < 2) return null;
  return (
    <fieldset className="versions" aria-label="Versions">
      <Step step={-1} {...versions} />
      <span aria-live="polite">
        {versions.index + 1} / {versions.count}
      </span>
      <Step step={1} {...versions} />
    </fieldset>
  );
}

function Step({ step, index, count }: Versions & { step: number }) {
  const branches = use(BranchContext);
  const id = useAuiState(({ message }) => message.id);
  const parentId = useAuiState(({ message }) => message.parentId);
  const button = useRef<HTMLButtonElement>(null);
  useEffect(() => {
    const wasPressed = pressed?.parentId === parentId && pressed.step === step;
    if (wasPressed && document.activeElement === document.body)
      button.current?.focus({ preventScroll: true });
  }, [parentId, step]);
  const target = index + step;
  const isEnabled = target >= 0 && target < count && branches?.canSelect;
  return (
    <IconButton
      ref={button}
      icon={step < 0 ? "left" : "right"}
      label={step < 0 ? "Previous version" : "Next version"}
      // A `disabled` button would lose the focus.
      aria-disabled={!isEnabled}
      onClick={() => {
        if (!isEnabled) return;
        pressed = { parentId, step };
        branches?.select(id, target);
      }}
    />
  );
}
