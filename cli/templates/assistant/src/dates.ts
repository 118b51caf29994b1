/** Returns the date on this device, as in `2030-05-17`. */
export function today(): string {
  const now = new Date();
  const local = now.getTime() - now.getTimezoneOffset() * 60_000;
  return new Date(local).toISOString().slice(0, 10);
}

/** Formats a date in UTC in the user's language, and omits the current year. */
export function formatDate(date: Date): string {
  const isThisYear = date.getUTCFullYear() === new Date().getFullYear();
  return date.toLocaleDateString(undefined, {
    timeZone: "UTC",
    weekday: "short",
    month: "short",
    day: "numeric",
    year: isThisYear ? undefined : "numeric",
  });
}
