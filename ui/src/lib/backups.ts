// The destination of scheduled backups, and the times that they can restore.
import { useRows } from "./query-hooks";
import { identifier, quoted } from "./sql-text";

/** The columns of SHOW BACKUPS that say which times a backup can restore. */
export interface BackupPeriod {
  created_at: string;
  restorable_until: string | null;
}

export const inStorage = (name: string): string =>
  `STORAGE ${identifier(name)}`;

/** Returns the schedule's destination as the SQL after `BACKUP DATABASE TO`, if there is a schedule. */
export function useScheduledDestination(): string | undefined {
  const settings = useRows<Record<"name" | "value", string>>(
    `SELECT name, value FROM system.settings WHERE name IN ('backup.directory', 'backup.storage') AND length(value) > 2`,
  );
  const [scheduled] = (settings.data ?? []).map(({ name, value }) => {
    // The value is a TOML string, which has escapes only if it is in double quotes.
    const text: string = value.startsWith('"')
      ? JSON.parse(value)
      : value.slice(1, -1);
    return name === "backup.storage" ? inStorage(text) : quoted(text);
  });
  return scheduled;
}

function formatSecond(iso: string, round: (seconds: number) => number): string {
  const time = new Date(round(Date.parse(iso) / 1000) * 1000);
  return time.toISOString().slice(0, 19).replace("T", " ");
}

/** Describes the periods that continuous backups cover, in whole seconds. `backups` has the newest one first. */
export function coveredPeriods(backups: BackupPeriod[]): string {
  // The backups that share a log share its end.
  const starts = new Map(
    backups.map((backup) => [backup.restorable_until, backup.created_at]),
  );
  const periods = [...starts].reverse().flatMap(([end, start]) => {
    if (end === null) return [];
    const from = formatSecond(start, (seconds) => Math.floor(seconds) + 1);
    const to = formatSecond(end, Math.floor);
    return from <= to ? [`from ${from} to ${to}`] : [];
  });
  return periods.length > 0
    ? `You can restore any time ${periods.join(", and ")} UTC.`
    : "No period is covered. With backup.continuous, you can restore any second.";
}
