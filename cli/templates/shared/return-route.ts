// Returns to the page that the user had opened before a mailed link, such as a shared conversation or an invitation.
// The link opens in a new tab, so the route is in `localStorage`.
const KEY = "kalam-return-route";

export function saveRoute(email: string): void {
  localStorage.setItem(
    KEY,
    JSON.stringify([email.toLowerCase(), location.hash]),
  );
}

/** Ignores the route of another account, which may have used this browser earlier. */
export function restoreRoute(email: string): void {
  const [owner, hash] = JSON.parse(localStorage.getItem(KEY) ?? "[]");
  if (owner !== email.toLowerCase()) return;
  localStorage.removeItem(KEY);
  if (hash) location.replace(hash);
}
