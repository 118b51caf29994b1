// Figures for people.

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

/** In the browser's time zone. */
export function moment(iso: string | null): string {
  return iso
    ? new Date(iso).toLocaleString(undefined, {
        dateStyle: "medium",
        timeStyle: "short",
      })
    : "–";
}

export function matches(search: string, ...texts: string[]): boolean {
  return texts.some((text) =>
    text.toLowerCase().includes(search.trim().toLowerCase()),
  );
}
