// The platform of browsers, Web Workers and Service Workers.
import packed from "virtual:core";
import { KalamError } from "./errors.js";
import { globalSocket, type Platform, unpack } from "./platform.js";

export const platform: Platform = {
  loadModule: () => unpack(packed),
  resendsPosts: true,
  loadSocket: () => {
    const socket = globalSocket();
    if (socket) return socket;
    throw new KalamError({
      code: "UNSUPPORTED",
      message: "WebSocket is not available",
      hint: "set the `WebSocket` option",
    });
  },
};
