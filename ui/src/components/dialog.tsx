import { X } from "lucide-react";
import { type ReactNode, useLayoutEffect, useRef } from "react";
import { Button } from "./button";

interface Props {
  title: string;
  look?: "wide" | "palette";
  /** The close handler. If it is omitted, the user cannot dismiss the dialog. */
  onClose?: () => void;
  children: ReactNode;
}

/** A native modal dialog. The browser traps the focus inside it and restores the focus when it closes. */
export function Dialog({ title, look, onClose, children }: Props): ReactNode {
  const element = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog?.showModal();
    dialog
      ?.querySelector<HTMLElement>(
        ":is(input, textarea, select, [type=submit]):not([readonly], :disabled)",
      )
      ?.focus();
    return () => dialog?.close();
  }, []);
  return (
    <dialog
      ref={element}
      className={look}
      aria-label={title}
      onCancel={(event) => {
        // The `cancel` event of a file input bubbles.
        if (event.target !== event.currentTarget) return;
        // The `close` event is asynchronous, so it can arrive after a shortcut that should open the dialog again.
        event.preventDefault();
        onClose?.();
      }}
      onClose={onClose ?? (() => element.current?.showModal())}
    >
      <header>
        <h2>{title}</h2>
        {onClose && (
          <Button look="quiet" icon={X} label="Close" onClick={onClose} />
        )}
      </header>
      {children}
    </dialog>
  );
}
