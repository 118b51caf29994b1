// What the current screen can do: listed in the command palette, and run by its keys.
import { useEffect, useRef } from "react";

export interface Command {
  name: string;
  /** Pressed with Ctrl or ⌘: `Enter`, `Shift+F`. */
  keys?: string;
  /** The palette leaves it out. */
  isUnlisted?: boolean;
  run: () => void;
}

const offered = new Set<{ current: Command[] }>();

export function currentCommands(): Command[] {
  return [...offered].flatMap(({ current }) => current);
}

export function useCommands(commands: (Command | false)[]): void {
  const latest = useRef<Command[]>([]);
  latest.current = commands.filter((command) => command !== false);
  useEffect(() => {
    offered.add(latest);
    return () => void offered.delete(latest);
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

// Before the editor sees the keys.
addEventListener("keydown", runShortcut, { capture: true });
