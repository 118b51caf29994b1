import { X } from "lucide-react";
import { type ReactNode, useLayoutEffect, useRef } from "react";
import { Button } from "./button";

interface Props {
  title: string;
  look?: "wide" | "palette";
  /** Without it the dialog stays. */
  onClose?: () => void;
  children: ReactNode;
}

/** The browser keeps the focus inside, and gives it back afterwards. */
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
