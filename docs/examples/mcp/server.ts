// An MCP server with which a user's own assistant reads and changes their tasks.
// KALAM_URL is the database, KALAM_TOKEN is the API key of a service, and PORT defaults to 3001.
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { toNodeHandler } from "@modelcontextprotocol/node";
import {
  type AuthInfo,
  createMcpHandler,
  localhostAllowedOrigins,
  McpServer,
  originValidationResponse,
} from "@modelcontextprotocol/server";
import { Auth, createClient } from "kalam-link";
import { startRun } from "kalam-link/agent";

const { KALAM_URL = "", KALAM_TOKEN = "", PORT = "3001" } = process.env;
const service = createClient({ url: KALAM_URL, auth: Auth.jwt(KALAM_TOKEN) });

const handler = createMcpHandler(async ({ authInfo }) => {
  const server = new McpServer(
    { name: "tasks", version: "1.0.0" },
    { capabilities: { tools: {} } },
  );
  // A run issues a token, which a request such as `ping` does not need.
  if (!authInfo?.extra?.needsTool) return server;
  const { tools } = await startRun(service, {
    user: String(authInfo.extra.user),
    // Each day is one run, with one row budget and one undo.
    id: `mcp/${new Date().toISOString().slice(0, 10)}`,
    tables: { "app.tasks": ["insert", "update"] },
    maxRows: 500,
  });
  const { description, inputSchema, execute } = tools.sql;
  server.registerTool("sql", { description, inputSchema }, async (input) => {
    const result = await execute(input);
    const text = JSON.stringify(result);
    return { content: [{ type: "text", text }], isError: "error" in result };
  });
  return server;
});

/** Accepts a user's own KalamDB token or API key. For a hosted assistant, verify your OAuth tokens here. */
async function authenticate(request: Request): Promise<AuthInfo | undefined> {
  const header = request.headers.get("authorization") ?? "";
  const [, token] = /^Bearer (\S+)$/i.exec(header) ?? [];
  if (!token) return;
  const response = await fetch(new URL("/v1/api/auth/me", KALAM_URL), {
    headers: { authorization: `Bearer ${token}` },
  });
  if (response.status === 401) return;
  if (!response.ok) throw new Error(await response.text());
  const { user } = (await response.json()) as { user: Record<string, string> };
  // An agent cannot act for a service or an administrator.
  if (user.role !== "user") return;
  return { token, clientId: "", scopes: [], extra: { user: user.id } };
}

async function handle(request: Request): Promise<Response> {
  // The protocol requires this check, which stops DNS rebinding.
  const rejected = originValidationResponse(request, localhostAllowedOrigins());
  if (rejected) return rejected;
  const authInfo = await authenticate(request);
  if (!authInfo) {
    const headers = { "www-authenticate": "Bearer" };
    return new Response("The token is missing or invalid.", {
      status: 401,
      headers,
    });
  }
  // The handler reports a body that is not JSON.
  const body: unknown = await request
    .clone()
    .json()
    .catch(() => null);
  const needsTool = [body]
    .flat()
    .some((message) => /^tools\//.test(Object(message).method));
  authInfo.extra = { ...authInfo.extra, needsTool };
  return handler.fetch(request, { authInfo });
}

const http = createServer(
  toNodeHandler({ fetch: handle }, { onerror: console.error }),
);
http.listen(Number(PORT), "127.0.0.1", () => {
  const { port } = http.address() as AddressInfo;
  console.log(`The MCP server listens on http://127.0.0.1:${port}/mcp`);
});
