import { type ReactNode, useState } from "react";

/** The dialog that a screen has open, and the functions that open and close one. */
export function useDialog(): {
  dialog: ReactNode;
  show: (dialog: ReactNode) => void;
  close: () => void;
} {
  const [dialog, show] = useState<ReactNode>();
  return { dialog, show, close: () => show(undefined) };
}
