import react from "@vitejs/plugin-react";
import { defineConfig } from "vite";

export default defineConfig({
  plugins: [react()],
  clearScreen: false,
  server: {
    // `kalam dev` sets the port, and puts this URL into the links that it prints.
    host: "127.0.0.1",
    port: Number(process.env.PORT ?? 5173),
    strictPort: true,
    watch: { ignored: ["**/.kalam/**"] },
    fs: {
      deny: ["**/.git/**", ".env*", ".npmrc", "*.{crt,key,pem,toml}"],
    },
  },
});
