// Sends a request through the dispatcher of Node's `fetch`, so that its connections, proxy and certificates apply.
// `fetch` itself costs several times more CPU time, because it creates streams for the request and the response.

/** The part of undici's `Dispatcher` API that has the version 1. */
interface Dispatcher {
  dispatch(options: object, handler: object): boolean;
}

const DISPATCHER = Symbol.for("undici.globalDispatcher.1");
const ORIGINAL_FETCH = globalThis.fetch;

/** Works like `fetch` for a text body and a small response, which has only `status`, `headers.get` and `text`. */
export async function fetchSmall(
  url: string,
  init: RequestInit,
): Promise<Response> {
  // Node creates the dispatcher in the first call of `fetch`. Other runtimes have none.
  const dispatcher = (globalThis as { [DISPATCHER]?: Dispatcher })[DISPATCHER];
  // A replaced `fetch`, such as a test's mock, must see the request.
  const response =
    dispatcher &&
    fetch === ORIGINAL_FETCH &&
    (await dispatch(dispatcher, new URL(url), init));
  const isRedirect =
    response && response.status >= 300 && response.status < 400;
  return response && !isRedirect ? response : fetch(url, init);
}

function dispatch(
  dispatcher: Dispatcher,
  { origin, pathname, search }: URL,
  { method, headers, body, signal }: RequestInit,
): Promise<Response> {
  let abortRequest: ((reason: unknown) => void) | undefined;
  let onAbort = () => {};
  return new Promise<Response>((resolve, reject) => {
    const chunks: Buffer[] = [];
    let [status, fields]: [number, Buffer[]] = [0, []];
    const get = (name: string) => {
      const index = fields.findIndex(
        (field, at) => at % 2 === 0 && String(field).toLowerCase() === name,
      );
      return index < 0 ? null : String(fields[index + 1]);
    };
    onAbort = () => {
      reject(signal?.reason);
      abortRequest?.(signal?.reason);
    };
    signal?.throwIfAborted();
    signal?.addEventListener("abort", onAbort);
    dispatcher.dispatch(
      { origin, path: pathname + search, method, headers, body },
      {
        onConnect(abort: (reason: unknown) => void) {
          abortRequest = abort;
          if (signal?.aborted) onAbort();
        },
        onHeaders(code: number, raw: Buffer[]) {
          [status, fields] = [code, raw];
          return true;
        },
        onData: (chunk: Buffer) => chunks.push(chunk) > 0,
        onComplete() {
          const text = async () => String(Buffer.concat(chunks));
          resolve({ status, headers: { get }, text } as Response);
        },
        onError: (cause: unknown) =>
          reject(new TypeError("fetch failed", { cause })),
      },
    );
  }).finally(() => signal?.removeEventListener("abort", onAbort));
}
