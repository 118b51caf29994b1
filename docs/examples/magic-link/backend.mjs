// biome-ignore-all format: compact, so that it can be read on one screen
import { createHmac, randomUUID } from "node:crypto";
import { createServer } from "node:http";
import { jwtVerify, SignJWT } from "jose";
import { Auth, createClient } from "kalam-link";

const { KALAM_URL, KALAM_KEY, SECRET, APP_ORIGIN, PORT } = process.env;
if (!(SECRET?.length >= 32 && APP_ORIGIN)) throw new Error("APP_ORIGIN is missing, or SECRET is short");
const db = createClient({ url: KALAM_URL, auth: Auth.jwt(KALAM_KEY), values: "decoded" });
const derive = (purpose, text = "") => createHmac("sha256", SECRET).update(`${purpose}:${text}`).digest("base64url");
const cookieKey = Buffer.from(derive("cookie"));
const sendMail = async (to, link) => console.log(`mail to ${JSON.stringify(to)}: ${link}`); // your mail service
await db.query("CREATE STREAM TABLE IF NOT EXISTS sign_in_links (hash TEXT, email TEXT) WITH (TTL_SECONDS=900)");

const routes = {
  async "/link"(email) {
    const code = randomUUID();
    await db.insert("sign_in_links", { hash: derive("link", code), email: email.trim().toLowerCase() });
    await sendMail(email.trim().toLowerCase(), `${APP_ORIGIN}/#code=${code}`);
  },
  async "/redeem"(code, _, response) {
    const link = await db.queryOne("DELETE FROM sign_in_links WHERE hash = $1 RETURNING email", [derive("link", code)]);
    if (!link) throw new Error("the link is used or too old");
    const session = await new SignJWT({ sub: `mail:${link.email}` }).setProtectedHeader({ alg: "HS256" }).setExpirationTime("7d").sign(cookieKey);
    response.setHeader("set-cookie", `session=${session}; Max-Age=604800; Path=/; HttpOnly; Secure; SameSite=Strict`);
  },
  async "/token"(_, request) {
    const { payload } = await jwtVerify(/(?:^|; )session=([^;]+)/.exec(request.headers.cookie)?.[1], cookieKey);
    const reply = await fetch(`${KALAM_URL}/v1/api/auth/token`, {
      method: "POST",
      headers: { authorization: `Bearer ${KALAM_KEY}`, "content-type": "application/json" },
      body: JSON.stringify({ user: payload.sub, create: true }),
    });
    if (!reply.ok) throw new Error(`KalamDB returned ${reply.status}`);
    return (await reply.json()).access_token;
  },
};

const server = createServer(async (request, response) => {
  try {
    if (request.method !== "POST" || request.headers.origin !== APP_ORIGIN) throw new Error("not a request of the app");
    let body = "";
    for await (const chunk of request.setEncoding("utf8")) {
      body += chunk;
      if (body.length > 16_384) throw new Error("too long");
    }
    response.end(await routes[request.url](body, request, response));
  } catch (error) {
    console.error(error.message);
    response.writeHead(401).end();
  }
}).listen(PORT, "127.0.0.1", () => console.log(`listening on port ${server.address().port}`));
