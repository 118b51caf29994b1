import react from "@vitejs/plugin-react";
import { defineConfig } from "vite";

// The local database and root's password must not be served.
const DATABASE = "**/.kalam/**";

export default defineConfig({
  plugins: [react()],
  clearScreen: false,
  server: {
    // `kalam dev` sets the port, and puts this URL into the links that it prints.
    host: "127.0.0.1",
    port: Number(process.env.PORT ?? 5173),
    strictPort: true,
    watch: { ignored: [DATABASE] },
    fs: {
      deny: [DATABASE, "**/.git/**", ".env*", ".npmrc", "*.{crt,key,pem,toml}"],
    },
  },
});
