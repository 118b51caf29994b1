import type { KeyboardEvent } from "react";

/** The position of the active cell in a grid. */
export interface Cursor {
  row: number;
  column: number;
}

/** Returns the cursor position after a spreadsheet navigation key, or `undefined` for any other key. */
export function moveCursor(
  { row, column }: Cursor,
  event: KeyboardEvent,
  rowsPerPage: number,
): Cursor | undefined {
  const isFar = event.ctrlKey || event.metaKey;
  const step = isFar ? Infinity : 1;
  const steps: Record<string, [number, number]> = {
    ArrowUp: [-step, 0],
    ArrowDown: [step, 0],
    ArrowLeft: [0, -step],
    ArrowRight: [0, step],
    PageUp: [-rowsPerPage, 0],
    PageDown: [rowsPerPage, 0],
    Home: [isFar ? -Infinity : 0, -Infinity],
    End: [isFar ? Infinity : 0, Infinity],
  };
  const found = steps[event.key];
  return found && { row: row + found[0], column: column + found[1] };
}

export function clampCursor(
  cursor: Cursor,
  rows: number,
  columns: number,
): Cursor {
  return {
    row: Math.max(0, Math.min(cursor.row, rows - 1)),
    column: Math.max(0, Math.min(cursor.column, columns - 1)),
  };
}
