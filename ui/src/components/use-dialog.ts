import { type ReactNode, useState } from "react";

/** Returns a screen's open dialog, and functions to open and close a dialog. */
export function useDialog(): {
  dialog: ReactNode;
  show: (dialog: ReactNode) => void;
  close: () => void;
} {
  const [dialog, show] = useState<ReactNode>();
  return { dialog, show, close: () => show(undefined) };
}
