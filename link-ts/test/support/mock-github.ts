// An OAuth provider with the routes of GitHub Enterprise, which signs in the next user without asking.
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { onTestFinished } from "vitest";

export async function startMockGitHub() {
  const github = { url: "", login: "" };
  const server = createServer((request, response) => {
    const { pathname, searchParams } = new URL(request.url ?? "", github.url);
    if (pathname === "/login/oauth/authorize") {
      const location = `${searchParams.get("redirect_uri")}?code=granted`;
      return void response.writeHead(302, { location }).end();
    }
    const { login } = github;
    const body =
      pathname === "/login/oauth/access_token"
        ? { access_token: "token", token_type: "bearer" }
        : { id: login, login, email: `${login}@example.com` };
    response
      .setHeader("content-type", "application/json")
      .end(JSON.stringify(body));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  github.url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return github;
}
