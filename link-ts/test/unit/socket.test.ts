import { expect, test } from "vitest";
import { Socket } from "../../src/socket.js";

test("a closing socket is sent nothing", () => {
  const sent: string[] = [];
  let readyState = 1;
  class Recorder {
    onopen = null;
    onclose = null;
    onmessage = null;
    onerror = null;
    get readyState() {
      return readyState;
    }
    send(text: string) {
      sent.push(text);
    }
    close() {}
  }
  const socket = new Socket("ws://localhost", Recorder);
  socket.send("open");
  readyState = 2;
  socket.send("closing");
  expect(sent).toEqual(["open"]);
});
