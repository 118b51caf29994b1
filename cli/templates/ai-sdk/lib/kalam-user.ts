/** Returns the id of the signed-in user, or `undefined`. Replace the body with your own check, such as a session cookie's. */
export async function signedInId(): Promise<string | undefined> {
  if (process.env.NODE_ENV === "development") return "developer";
  throw new Error("Add your sign-in to lib/kalam-user.ts.");
}
