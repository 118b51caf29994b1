// Selects how much a test repeats, with the same variable and values as the crate kalam-testkit.
const form = process.env.KALAMDB_LONG_TESTS || "0";
if (!["0", "1", "soak"].includes(form))
  throw new Error(`KALAMDB_LONG_TESTS must be 0, 1 or soak, not ${form}`);

export const isLong = form !== "0";

/** Returns the value for the selected form. */
export function byForm<T>(short: T, long: T, soak = long): T {
  if (form === "soak") return soak;
  return isLong ? long : short;
}
