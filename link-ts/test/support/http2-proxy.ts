// A reverse proxy that offers HTTP/2 over TLS, as a production deployment does. Its certificate is self-signed.
import { execFileSync } from "node:child_process";
import { createHash, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { request as send } from "node:http";
import { createSecureServer } from "node:http2";
import type { AddressInfo } from "node:net";
import { onTestFinished } from "vitest";
import { FaultyProxy } from "./proxy.js";

const REQUEST =
  "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=proxy -addext subjectAltName=IP:127.0.0.1 -keyout -";

/** Serves `backend` until the test ends. `network` is between the browser and the proxy. */
export async function startHttp2Proxy(backend: string) {
  const pem = execFileSync("openssl", REQUEST.split(" "), { stdio: "pipe" });
  const server = createSecureServer(
    { key: pem, cert: pem },
    (request, response) => {
      const { method, url } = request;
      const headers = Object.fromEntries(
        Object.entries(request.headers).filter(
          ([name]) => !name.startsWith(":"),
        ),
      );
      const forwarded = send(
        backend + url,
        { method, headers, agent: false },
        (reply) => {
          const {
            connection: _,
            "transfer-encoding": __,
            ...others
          } = reply.headers;
          reply.pipe(response.writeHead(reply.statusCode ?? 502, others));
        },
      );
      request.pipe(forwarded).on("error", () => response.destroy());
    },
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = server.address() as AddressInfo;
  const network = new FaultyProxy(`https://127.0.0.1:${port}`);
  await network.start();
  onTestFinished(async () => {
    await network.stop();
    server.close();
  });
  const key = new X509Certificate(pem).publicKey.export({
    type: "spki",
    format: "der",
  });
  return {
    url: network.url.replace("http:", "https:"),
    network,
    /** The argument with which Chromium trusts only this certificate's key. */
    trustFlag: `--ignore-certificate-errors-spki-list=${createHash("sha256").update(key).digest("base64")}`,
  };
}
