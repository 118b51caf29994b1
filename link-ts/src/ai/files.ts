// Moves large file parts to `ai.files`, so that a page of messages stays small.
import type { FileUIPart, UIMessage } from "ai";
import type { Queries } from "kalam-link";
import { fromBase64, toBase64 } from "../base64.js";

const FILES = "ai.files";
const SCHEME = "kalam-file:";
/** The longest data URL that stays in its message, where it can be sent offline. */
const INLINE_LENGTH_MAX = 100_000;
/** The longest lifetime that the server allows. */
const LINK_SECONDS = 86_400;

/** The files of one conversation. */
export class ChatFiles {
  readonly #db: Queries;
  readonly #conversation: string;
  /** The URL that this device shows for each stored URL. */
  readonly #shown = new Map<string, string>();

  constructor(db: Queries, conversation: string) {
    this.#db = db;
    this.#conversation = conversation;
  }

  /** Returns the part as it is stored. `prepare` runs before the row of an upload is inserted. */
  async store<P extends FileUIPart>(
    part: P,
    prepare?: () => Promise<unknown>,
  ): Promise<P> {
    const stored = this.stored(part);
    if (stored !== part) return stored;
    const [head] = /^data:[^,]*;base64,/.exec(part.url) ?? [];
    if (!head || part.url.length <= INLINE_LENGTH_MAX) return part;
    const contents = new Blob([fromBase64(part.url.slice(head.length))], {
      type: part.mediaType,
    });
    const file = await this.#db.uploadFile(
      FILES,
      contents,
      part.filename ? { name: part.filename } : {},
    );
    await prepare?.();
    await this.#db.insert(FILES, {
      conversation_id: this.#conversation,
      id: file.id,
      file,
    });
    this.#shown.set(SCHEME + file.id, part.url);
    return { ...part, url: SCHEME + file.id };
  }

  /** Returns the part with its stored URL, if it has been stored. */
  stored<P extends FileUIPart>(part: P): P {
    for (const [url, shown] of this.#shown)
      if (shown === part.url) return { ...part, url };
    return part;
  }

  /** Returns the part with its link, if that is already known. */
  known<P extends FileUIPart>(part: P): P {
    return { ...part, url: this.#shown.get(part.url) ?? part.url };
  }

  /** Returns the part with a signed link, for a browser. */
  async link<P extends FileUIPart>(part: P): Promise<P> {
    if (isStored(this.known(part))) {
      const { url } = await this.#db.createFileLink(FILES, fileOf(part), {
        expiresInSeconds: LINK_SECONDS,
      });
      // `store` must recognise every link that has been returned.
      if (!this.#shown.has(part.url)) this.#shown.set(part.url, url);
    }
    return this.known(part);
  }

  /** Returns the part with a data URL, because a model's provider may be unable to reach the server. */
  async download(part: FileUIPart, signal: AbortSignal): Promise<FileUIPart> {
    if (!isStored(part)) return part;
    const response = await this.#db.downloadFile(FILES, fileOf(part), {
      signal,
    });
    const data = toBase64(new Uint8Array(await response.arrayBuffer()));
    return { ...part, url: `data:${part.mediaType};base64,${data}` };
  }
}

export function isStored(part: UIMessage["parts"][number]): boolean {
  return part.type === "file" && part.url.startsWith(SCHEME);
}

export async function mapFiles(
  message: UIMessage,
  map: (part: FileUIPart) => Promise<FileUIPart>,
): Promise<UIMessage> {
  const parts = message.parts.map((part) =>
    part.type === "file" ? map(part) : part,
  );
  return { ...message, parts: await Promise.all(parts) };
}

function fileOf({ url }: FileUIPart) {
  return { id: url.slice(SCHEME.length) };
}
