import { defineConfig } from "vite";

// `BrowserSession` uses cookies, so the page and the server must have one origin.
const target = process.env.KALAM_URL ?? "http://localhost:8080";

export default defineConfig({
  server: { proxy: { "/v1": { target, ws: true } } },
});
