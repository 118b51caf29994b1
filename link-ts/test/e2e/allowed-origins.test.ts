// Tests CORS for origins with a scheme other than HTTP or HTTPS.
import { expect, onTestFinished, test } from "vitest";
import { TestServer } from "../support/server.js";

test("origins of apps and extensions can be allowed", async () => {
  const origins = [
    "capacitor://localhost",
    "tauri://localhost",
    "chrome-extension://abc",
  ];
  const dedicatedServer = await TestServer.start({
    KALAMDB_SECURITY_ALLOWED_ORIGINS: origins.join(),
  });
  onTestFinished(() => dedicatedServer.dispose());
  for (const origin of [...origins, "chrome-extension://other"]) {
    const response = await fetch(`${dedicatedServer.url}/v1/api/sql`, {
      method: "OPTIONS",
      headers: { origin, "access-control-request-method": "POST" },
    });
    expect(response.headers.get("access-control-allow-origin")).toBe(
      origins.includes(origin) ? origin : null,
    );
  }
});
