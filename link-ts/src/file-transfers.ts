// Requests for one table that are not SQL: the uploads, downloads and signed links of FILE columns, and Arrow inserts.
// `failover.ts` chooses the server.

import { invalid, parseTableName } from "./build-statements.js";
import { loadCore } from "./core.js";
import { guarded, KalamError } from "./errors.js";
import type { HttpRequest, RawResponse } from "./failover.js";
import type {
  FileInfo,
  FileLink,
  FileLinkOptions,
  FileOptions,
  UploadOptions,
} from "./file-types.js";
import { type Envelope, errorOf, type Http, responseError } from "./http.js";
import type { Platform } from "./platform.js";
import { newRequestId } from "./request-id.js";
import { allowForHiddenResend, WriteAttempts } from "./resend.js";
import { postWithXhr, streamedRequest } from "./send-blob.js";
import type { TokenSource } from "./tokens.js";
import type { QueryOptions } from "./types.js";

/**
 * A larger upload is checked first. A server that rejects an upload in flight resets the connection, and the error
 * response can be lost.
 */
const SMALL_BYTES_MAX = 1_000_000;

/** The media subtypes that differ from their file extension. */
const EXTENSIONS = new Map([
  ["text/plain", "txt"],
  ["audio/mpeg", "mp3"],
  ["audio/mp4", "m4a"],
  ["audio/webm", "weba"],
  ["video/ogg", "ogv"],
  ["video/quicktime", "mov"],
]);

/** @internal The table that a file belongs to, and the user to impersonate. */
export interface FileScope {
  table: string;
  namespace: string | undefined;
  user: string | undefined;
}

/** @internal The transfers of one client. File requests are safe to retry, because the server deletes unused uploads. */
export class FileTransfers {
  readonly #http: Http;
  readonly #tokens: TokenSource;
  readonly #platform: Platform;
  readonly #customFetch: typeof fetch | undefined;

  constructor(
    http: Http,
    tokens: TokenSource,
    platform: Platform,
    customFetch: typeof fetch | undefined,
  ) {
    this.#http = http;
    this.#tokens = tokens;
    this.#platform = platform;
    this.#customFetch = customFetch;
  }

  async upload(
    scope: FileScope,
    blob: Blob,
    { name, signal, onProgress }: UploadOptions,
  ): Promise<FileInfo> {
    const total = blob?.size;
    if (typeof total !== "number") throw invalid("expected a File or a Blob");
    if (total > SMALL_BYTES_MAX) await this.#checkUpload(scope, total, signal);
    let reported: number | undefined;
    const report = (loaded: number) => {
      if (loaded !== reported) guarded(() => onProgress?.({ loaded, total }));
      reported = loaded;
    };
    // A platform sends only its own Blob. For an object that imitates one, such as Expo's File, it sends no bytes.
    const bytes =
      blob instanceof Blob || !(blob as Blob).arrayBuffer
        ? undefined
        : new Uint8Array(await (blob as Blob).arrayBuffer());
    const body = bytes ?? blob;
    const response = await this.#request({
      path: pathOf(scope, "", { name: name ?? nameOf(blob) }),
      signal,
      fetch: (url, init) => {
        const send = this.#customFetch ?? fetch;
        const isStreamed = onProgress || total > SMALL_BYTES_MAX;
        const hasXhr = !this.#customFetch && !!globalThis.XMLHttpRequest;
        // jsdom's Blob has no `stream`, and Node's `fetch` would upload the string "[object Blob]" instead.
        if (hasXhr && !bytes && !blob.stream)
          return postWithXhr(url, init, blob, report);
        if (isStreamed && this.#platform.streamsUploads)
          return send(
            url,
            streamedRequest(init, bytes ? new Blob([bytes]) : blob, report),
          );
        if (hasXhr && onProgress) return postWithXhr(url, init, body, report);
        return send(url, { ...init, body });
      },
    });
    const file = bodyOf<FileInfo>(response, "id");
    if (file.size !== total)
      throw invalid(
        `the server has received ${file.size} bytes of a file with ${total}`,
      );
    report(total);
    return file;
  }

  async download(
    scope: FileScope,
    id: string,
    { signal }: FileOptions,
  ): Promise<Response> {
    const { unread } = await this.#request({
      method: "GET",
      path: pathOf(scope, filePath(id)),
      signal,
      isDownload: true,
    });
    return unread as Response;
  }

  async copy(
    scope: FileScope,
    id: string,
    target: string,
    { signal }: FileOptions,
  ): Promise<FileInfo> {
    const [to_namespace, to_table] = parseTableName(target, scope.namespace);
    const path = pathOf(scope, `${filePath(id)}/copy`, {
      to_namespace,
      to_table,
    });
    return bodyOf<FileInfo>(await this.#request({ path, signal }), "id");
  }

  async createLink(
    scope: FileScope,
    id: string,
    { signal, expiresInSeconds: expires_in }: FileLinkOptions,
  ): Promise<FileLink> {
    const response = await this.#request({
      path: pathOf(scope, `${filePath(id)}/link`, { expires_in }),
      signal,
    });
    const link = bodyOf<{ url: string; expires_at: string }>(response, "url");
    return {
      url: response.base + link.url,
      expiresAt: new Date(link.expires_at),
    };
  }

  async insertArrow(
    scope: FileScope,
    body: Uint8Array,
    { signal, requestId }: QueryOptions,
  ): Promise<number> {
    if (!ArrayBuffer.isView(body)) throw invalid("expected a Uint8Array");
    // An id costs an fsync, so there is a default only if the request can be sent twice.
    const isResent = this.#http.hasFailover || this.#platform.resendsPosts;
    const request_id = requestId ?? (isResent ? newRequestId() : undefined);
    const path = pathOf(scope, "/rows", { request_id }, "api/tables");
    const write = request_id ? new WriteAttempts() : undefined;
    const response = await this.#request({ path, body, signal, write }).catch(
      (error) => {
        throw allowForHiddenResend(
          this.#platform,
          write ? write.errorOf(error) : error,
        );
      },
    );
    return bodyOf<Envelope>(response, "results").results[0]?.row_count ?? 0;
  }

  /** Throws the error that the server would return for an upload of this size. */
  async #checkUpload(
    scope: FileScope,
    size: number,
    signal: AbortSignal | undefined,
  ): Promise<void> {
    const { bytes_max } = bodyOf<{ bytes_max: number }>(
      await this.#request({ method: "GET", path: pathOf(scope, ""), signal }),
      "bytes_max",
    );
    if (size > bytes_max)
      throw new KalamError({
        code: "FILE_TOO_LARGE",
        message: `the file has ${size} bytes, and the limit is ${bytes_max}`,
        hint: "the server setting `files.bytes_max` sets the limit",
      });
  }

  async #request(request: HttpRequest): Promise<RawResponse> {
    request.signal?.throwIfAborted();
    await loadCore(this.#platform.loadModule);
    const send = (token: string | undefined) =>
      this.#http.post({ ...request, token });
    const response = await this.#tokens.send(send, request.signal);
    if (response.status !== 200) throw errorOf(response);
    return response;
  }
}

function pathOf(
  { table, namespace, user }: FileScope,
  suffix: string,
  parameters: Record<string, string | number | undefined> = {},
  route = "files",
): string {
  const names = parseTableName(table, namespace).map(encodeURIComponent);
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries({ ...parameters, user_id: user }))
    if (value !== undefined) query.set(name, String(value));
  return `/v1/${route}/${names.join("/")}${suffix}${String(query) && `?${query}`}`;
}

function filePath(id: string): string {
  if (!/^\d+$/.test(id)) throw invalid("expected the value of a FILE column");
  return `/f0001/${id}`;
}

/** Returns a default name. It needs an extension, because the server derives the media type from the name. */
function nameOf(blob: Blob): string {
  const [, type = "", subtype] =
    /^(\w+\/(?:x-)?(\w+))(?:[+; ]|$)/.exec(blob.type) ?? [];
  const extension = EXTENSIONS.get(type) ?? subtype ?? "bin";
  return (blob as File).name || `file.${extension}`;
}

/** Returns the JSON body. It throws if `required` is missing, as in a proxy's sign-in page. */
function bodyOf<T>(response: RawResponse, required: keyof T): T {
  const body = response.json as T | undefined;
  if (body?.[required] === undefined) throw responseError(response);
  return body as T;
}
