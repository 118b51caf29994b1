// Public types for FILE columns.

/**
 * The value of a FILE column, which describes a stored file. It can be passed as a parameter.
 *
 * @example
 * ```ts
 * const row = await client.queryOne<{ photo: FileInfo }>("SELECT photo FROM chat.photos");
 * console.log(row?.photo.name);
 * ```
 */
export interface FileInfo {
  id: string;
  /** The path segment that precedes `id` in the file's URL. */
  sub: string;
  name: string;
  /** The size in bytes. */
  size: number;
  /** The media type, which the server derives from the extension of `name`. */
  mime: string;
  /** The SHA-256 hash of the contents, in hexadecimal. */
  sha256: string;
}

/**
 * Options for {@link Queries.downloadFile}, which the other file methods accept too.
 *
 * @example
 * ```ts
 * const options: FileOptions = { namespace: "chat", signal: AbortSignal.timeout(60_000) };
 * ```
 */
export interface FileOptions {
  signal?: AbortSignal;
  /** The namespace for an unqualified table name. Defaults to the client's namespace. */
  namespace?: string;
}

/**
 * Options for {@link Queries.uploadFile}.
 *
 * @example
 * ```ts
 * const options: UploadOptions = { name: "sea.png", onProgress: ({ loaded, total }) => console.log(loaded, total) };
 * ```
 */
export interface UploadOptions extends FileOptions {
  /** The file name. Defaults to the name of a `File`, or to `file` with an extension for the type of a `Blob`. */
  name?: string;
  /**
   * Receives the number of bytes sent. The count restarts if the upload is retried. Browsers report progress through
   * `XMLHttpRequest`. In a Service Worker, in workerd, or in a browser with the `fetch` option, this function is called
   * only at the end.
   */
  onProgress?: (progress: { loaded: number; total: number }) => void;
}

/**
 * Options for {@link Queries.createFileLink}.
 *
 * @example
 * ```ts
 * const options: FileLinkOptions = { expiresInSeconds: 60 };
 * ```
 */
export interface FileLinkOptions extends FileOptions {
  /** The lifetime of the link. Defaults to 3,600, and is at most 86,400. */
  expiresInSeconds?: number;
}

/**
 * A signed URL, for requests that cannot carry an `Authorization` header.
 *
 * @example
 * ```ts
 * const show = (image: HTMLImageElement, link: FileLink) => image.setAttribute("src", link.url);
 * ```
 */
export interface FileLink {
  url: string;
  expiresAt: Date;
}
