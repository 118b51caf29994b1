// Moves large file parts to `ai.files`, so that a page of messages stays small.
import type { FileUIPart, TextUIPart, UIMessage } from "ai";
import type { FileInfo, Queries } from "kalam-link";
import { fromBase64, toBase64 } from "../base64.js";
import { BY_KEY } from "./rows.js";

const FILES = "ai.files";
const SCHEME = "kalam-file:";
/** The longest data URL that stays in its message, where it can be sent offline. */
const INLINE_LENGTH_MAX = 100_000;
/** The longest lifetime that the server allows. */
const LINK_SECONDS = 86_400;
/** The age at which a link is replaced: half of its lifetime. */
const LINK_AGE_MS_MAX = LINK_SECONDS * 500;
const CONCURRENT_DOWNLOADS = 8;
/** The size that a file counts at least, so that a limit on bytes also limits the requests. Smaller files stay in their messages. */
const COUNTED_BYTES_MIN = INLINE_LENGTH_MAX * 0.75;
const OMITTED = "is omitted, because the conversation's files are too large";

/** How this device shows a stored file. A file that does not exist has no `url`. */
interface Link {
  url: string | undefined;
  renewAt: number;
}

/** The files of one conversation. */
export class ChatFiles {
  readonly #db: Queries;
  readonly #conversation: string;
  /** The current link of each stored URL. */
  readonly #links = new Map<string, Link>();
  /** The stored URL of every URL that this device has shown, including the replaced links. */
  readonly #storedUrls = new Map<string, string>();

  constructor(db: Queries, conversation: string) {
    this.#db = db;
    this.#conversation = conversation;
  }

  /** Returns the part as it is stored. `prepare` runs before the row of an upload is inserted. */
  async store<P extends FileUIPart>(
    part: P,
    prepare?: () => Promise<unknown>,
    options: { signal?: AbortSignal } = {},
  ): Promise<P> {
    if (this.#storedUrls.has(part.url)) return this.stored(part);
    const [head] = /^data:[^,]*;base64,/.exec(part.url) ?? [];
    if (!head || part.url.length <= INLINE_LENGTH_MAX) return part;
    const bytes = fromBase64(part.url.slice(head.length));
    // React Native's Blob accepts no bytes.
    const contents = {
      size: bytes.length,
      type: part.mediaType,
      arrayBuffer: async () => bytes.buffer,
    } as Blob;
    const file = await this.#db.uploadFile(FILES, contents, {
      ...options,
      ...(part.filename && { name: part.filename }),
    });
    await prepare?.();
    await this.#db.insert(FILES, {
      conversation_id: this.#conversation,
      id: file.id,
      file,
    });
    this.#remember(SCHEME + file.id, { url: part.url, renewAt: Infinity });
    return { ...part, url: SCHEME + file.id };
  }

  /** Returns the part with its stored URL, if it has been stored. */
  stored<P extends FileUIPart>(part: P): P {
    return { ...part, url: this.#storedUrls.get(part.url) ?? part.url };
  }

  /** Returns the part with its current link, if that is known, or a note if its file does not exist. */
  known<P extends FileUIPart>(part: P): P | TextUIPart {
    const link = this.#links.get(this.stored(part).url);
    if (!link) return part;
    return link.url ? { ...part, url: link.url } : noteOf(part);
  }

  /** Returns whether the part is a stored file whose link is missing or old. */
  readonly needsLink = (part: UIMessage["parts"][number]): boolean => {
    if (!isFile(part)) return false;
    const { url } = this.stored(part);
    const { renewAt = 0 } = this.#links.get(url) ?? {};
    return url.startsWith(SCHEME) && renewAt <= Date.now();
  };

  /** Returns the part with a signed link, for a browser. A part whose file does not exist keeps its URL. */
  async link<P extends FileUIPart>(part: P): Promise<P> {
    const { url: storedUrl } = this.stored(part);
    if (this.needsLink(part)) {
      const renewAt = Date.now() + LINK_AGE_MS_MAX;
      const file = await this.#find(storedUrl);
      const link =
        file &&
        (await this.#db.createFileLink(FILES, file, {
          expiresInSeconds: LINK_SECONDS,
        }));
      // A concurrent call may have returned its link, which a browser should not load twice.
      if (this.needsLink(part))
        this.#remember(storedUrl, {
          url: link?.url,
          renewAt: link ? renewAt : Infinity,
        });
    }
    return { ...part, url: this.#links.get(storedUrl)?.url ?? part.url };
  }

  /**
   * Returns the messages with data URLs, because a model's provider may be unable to reach the server. The newest files
   * take precedence, and notes replace those that do not fit into `bytesMax`.
   */
  async download(
    messages: UIMessage[],
    bytesMax: number,
    signal: AbortSignal,
  ): Promise<UIMessage[]> {
    const stored = messages
      .flatMap(({ parts }) => parts)
      .flatMap((part) =>
        isFile(part) && part.url.startsWith(SCHEME) ? part : [],
      );
    const results = new Map<FileUIPart, FileUIPart | TextUIPart>();
    let bytesLeft = bytesMax;
    const add = async (part: FileUIPart, file: FileInfo | undefined) => {
      const fits = (file?.size ?? 0) <= bytesLeft;
      bytesLeft -= Math.max((fits && file?.size) || 0, COUNTED_BYTES_MIN);
      if (!file) results.set(part, noteOf(part));
      else if (fits) {
        const response = await this.#db.downloadFile(FILES, file, { signal });
        const data = toBase64(new Uint8Array(await response.arrayBuffer()));
        const url = `data:${part.mediaType};base64,${data}`;
        results.set(part, { ...part, url });
      }
    };
    while (stored.length > 0 && bytesLeft > 0) {
      const parts = stored.splice(-CONCURRENT_DOWNLOADS).reverse();
      const files = await Promise.all(
        parts.map(({ url }) => this.#find(url, { signal })),
      );
      await Promise.all(parts.map((part, index) => add(part, files[index])));
    }
    return messages.map((message) =>
      replaceFiles(message, (part) =>
        part.url.startsWith(SCHEME)
          ? (results.get(part) ?? noteOf(part, OMITTED))
          : part,
      ),
    );
  }

  /** A stored URL names a row, whose file has another id after `RESTORE USER`. A copied message names another conversation's. */
  async #find(url: string, options = {}): Promise<FileInfo | undefined> {
    const id = url.slice(SCHEME.length);
    const select = (filter: string, params: string[]) =>
      this.#db.queryOne<{ file: FileInfo }>(
        `SELECT file FROM ${FILES} WHERE ${filter} LIMIT 1`,
        params,
        options,
      );
    const row =
      (await select(BY_KEY, [this.#conversation, id])) ??
      (await select("id = $1", [id]));
    return row?.file;
  }

  #remember(storedUrl: string, link: Link): void {
    this.#links.set(storedUrl, link);
    if (link.url) this.#storedUrls.set(link.url, storedUrl);
  }
}

/** Returns whether a part or a chunk is a file. A `reasoning-file` has the same fields. */
export function isFile<P extends { type: string }>(
  part: P,
): part is P & FileUIPart {
  return part.type === "file" || part.type === "reasoning-file";
}

export async function mapFiles(
  message: UIMessage,
  map: (part: FileUIPart) => Promise<FileUIPart | TextUIPart>,
): Promise<UIMessage> {
  const parts = message.parts.map((part) => (isFile(part) ? map(part) : part));
  return { ...message, parts: await Promise.all(parts) };
}

export function replaceFiles(
  message: UIMessage,
  replace: (part: FileUIPart) => FileUIPart | TextUIPart,
): UIMessage {
  const parts = message.parts.map((part) =>
    isFile(part) ? replace(part) : part,
  );
  return { ...message, parts };
}

function noteOf(
  { filename }: FileUIPart,
  reason = "has been deleted",
): TextUIPart {
  const name = filename ? `The file ${filename}` : "A file";
  return { type: "text", text: `[${name} ${reason}.]` };
}
