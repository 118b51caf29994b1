// Formats numbers, sizes, durations and times for display.

export function count(number: number | string): string {
  return Number(number).toLocaleString("en", { maximumFractionDigits: 1 });
}

export function plural(number: number, noun: string): string {
  return `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
}

export function bytes(number: number | string): string {
  const units = ["B", "kB", "MB", "GB", "TB", "PB"];
  const step = Math.floor(Math.log10(Math.max(Number(number), 1)) / 3);
  return `${count(Number(number) / 1000 ** step)} ${units[step]}`;
}

export function duration(ms: number): string {
  if (ms >= 1000) return `${count(ms / 1000)} s`;
  return ms >= 1 || ms === 0 ? `${count(ms)} ms` : `${count(ms * 1000)} µs`;
}

/** Formats a time as `2026-01-31 12:30 UTC`. Every screen uses UTC, so that times match query results and logs. */
export function formatDateTime(iso: string | null): string {
  return iso
    ? `${new Date(iso).toISOString().slice(0, 16).replace("T", " ")} UTC`
    : "–";
}

/** Formats a time as `12:30:05 UTC`. */
export function timeOfDay(epochMs: number): string {
  return `${new Date(epochMs).toISOString().slice(11, 19)} UTC`;
}

export function matches(search: string, ...texts: string[]): boolean {
  return texts.some((text) =>
    text.toLowerCase().includes(search.trim().toLowerCase()),
  );
}
