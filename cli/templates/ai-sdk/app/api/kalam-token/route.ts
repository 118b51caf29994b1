// Returns the signed-in user's KalamDB token to the client in lib/kalam.ts.
import { issueToken, signedInUser } from "../../../lib/kalam-server";

export async function POST(request: Request): Promise<Response> {
  const user = await signedInUser();
  // The tab names its user, because the cookie may belong to another user by now.
  if (!user || user !== (await request.text()))
    return new Response("Sign in first.", { status: 401 });
  return new Response(await issueToken(user));
}
