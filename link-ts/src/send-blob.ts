// Sends a Blob as a request body and reports the progress, for which `fetch` has no event.
import { unlessAborted } from "./errors.js";

/** The granularity of a streamed upload's progress. */
const CHUNK_BYTES = 262_144;

/** Returns the options with which Node's `fetch` streams `blob`. */
export function streamedRequest(
  init: RequestInit,
  blob: Blob,
  report: (loaded: number) => void,
): RequestInit & { duplex: "half" } {
  let loaded = 0;
  const body = new ReadableStream(
    {
      async pull(controller) {
        report(loaded);
        if (loaded === blob.size) return controller.close();
        const chunk = blob.slice(loaded, loaded + CHUNK_BYTES);
        loaded += chunk.size;
        controller.enqueue(new Uint8Array(await chunk.arrayBuffer()));
      },
    },
    { highWaterMark: 0 },
  );
  return {
    ...init,
    headers: { ...init.headers, "content-length": String(blob.size) },
    body,
    duplex: "half",
    // Without these options, `fetch` keeps the whole body in memory, to resend it after a redirect or a 401.
    redirect: "error",
    window: null,
    credentials: "omit",
  };
}

/** Posts `body` with XMLHttpRequest, because browsers cannot stream a request body over HTTP/1.1. */
export function postWithXhr(
  url: string,
  { headers = {}, signal }: RequestInit,
  body: XMLHttpRequestBodyInit,
  report: (loaded: number) => void,
): Promise<Response> {
  const request = new XMLHttpRequest();
  const finished = new Promise((resolve, reject) => {
    request.open("POST", url);
    for (const [name, value] of Object.entries(headers))
      request.setRequestHeader(name, value);
    request.upload.onprogress = ({ loaded }) => report(loaded);
    request.onload = resolve;
    request.onerror = request.onabort = () =>
      reject(new TypeError("the upload was interrupted"));
    request.send(body);
  });
  return unlessAborted(finished, signal ?? undefined).then(
    () => new Response(request.responseText, { status: request.status }),
    (error) => {
      request.abort();
      throw error;
    },
  );
}
