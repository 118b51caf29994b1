// The registry of the current screen's commands, which backs the command palette and the keyboard shortcuts.
import { useEffect, useRef } from "react";

export interface Command {
  name: string;
  /** The shortcut without its Ctrl or ⌘ modifier, such as `Enter` or `Shift+F`. */
  keys?: string;
  /** Hides the command from the palette. */
  isUnlisted?: boolean;
  run: () => void;
}

const registered = new Set<{ current: Command[] }>();

export function currentCommands(): Command[] {
  return [...registered].flatMap(({ current }) => current);
}

export function useCommands(commands: (Command | false)[]): void {
  const latest = useRef<Command[]>([]);
  latest.current = commands.filter((command) => command !== false);
  useEffect(() => {
    registered.add(latest);
    return () => void registered.delete(latest);
  }, []);
}

export function shortcutText(keys: string): string {
  return `${navigator.userAgent.includes("Mac") ? "⌘" : "Ctrl"}+${keys}`;
}

function runShortcut(event: KeyboardEvent): void {
  if (
    !(event.ctrlKey || event.metaKey) ||
    event.altKey ||
    document.querySelector("dialog[open]")
  )
    return;
  const pressed = `${event.shiftKey ? "shift+" : ""}${event.key.toLowerCase()}`;
  const command = currentCommands().find(
    ({ keys }) => keys?.toLowerCase() === pressed,
  );
  if (!command) return;
  event.preventDefault();
  event.stopPropagation();
  if (!event.repeat) command.run();
}

// Listen in the capture phase, so that shortcuts take precedence over the editor's key bindings.
addEventListener("keydown", runShortcut, { capture: true });
