// Reads, stores and downloads attachments. The browser extracts their text, so a hostile PDF cannot stall the worker.
import type {
  AttachmentAdapter,
  CompleteAttachment,
  CreateAttachment,
} from "@assistant-ui/react";
import type { FileUIPart } from "ai";
import type { FileInfo, KalamClient } from "kalam-link";
import { useKalam } from "kalam-link/react";
import { useEffect, useState } from "react";
import { Icon } from "./icon";
import { isImage, readImage } from "./images";
import { useAction } from "./shared/use-action";
import { oneLine } from "./title";

// The table `ai.attachments` enforces the same limits.
const BYTES_MAX = 10_000_000;
const CHARACTERS_MAX = 200_000;

const NOT_TEXT = "Attach an image, a PDF or a UTF-8 text file.";

export const attachmentAdapter: AttachmentAdapter = {
  accept: "*",
  async *add({ file }) {
    const base = {
      id: crypto.randomUUID(),
      type: isImage(file) ? "image" : "document",
      name: file.name,
      file,
    };
    yield {
      ...base,
      status: { type: "running", reason: "uploading", progress: 0 },
    };
    try {
      yield {
        ...base,
        content: [
          isImage(file)
            ? { type: "image", image: await readImage(file) }
            : { type: "text", text: await readText(file) },
        ],
        status: { type: "requires-action", reason: "composer-send" },
      };
    } catch (error) {
      const { message } = error as Error;
      yield {
        ...base,
        status: { type: "incomplete", reason: "error", message },
      };
    }
  },
  async send({ content, status, ...rest }) {
    // The question then stays in the input.
    if (status.type === "incomplete") throw new Error(status.message);
    return { ...rest, content: content ?? [], status: { type: "complete" } };
  },
  async remove() {},
};

async function readText(file: File): Promise<string> {
  if (file.size > BYTES_MAX) throw new Error("A file can have at most 10 MB.");
  const text = /\.pdf$/i.test(file.name)
    ? await readPdf(file)
    : decodeUtf8(await file.arrayBuffer());
  if (text.includes("\0")) throw new Error(NOT_TEXT);
  if (!text.trim()) throw new Error("This file has no text.");
  if (text.length > CHARACTERS_MAX)
    throw new Error("A file can have at most 200,000 characters.");
  return text;
}

/** Rejects other encodings, whose letters `file.text()` would silently replace. */
function decodeUtf8(bytes: ArrayBuffer): string {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytes);
  } catch (cause) {
    throw new Error(NOT_TEXT, { cause });
  }
}

async function readPdf(file: File): Promise<string> {
  const { extractText } = await import("unpdf");
  const { text } = await extractText(
    new Uint8Array(await file.arrayBuffer()),
  ).catch((cause) => {
    throw new Error("This PDF is damaged or needs a password.", { cause });
  });
  return text.join("\n\n").replaceAll("\0", "");
}

export const textOf = (parts: readonly { type: string; text?: string }[]) =>
  parts.map(({ text }) => text ?? "").join("");

/** Returns the images as parts of their question. The transport stores them. */
export const imagesOf = (attachments: readonly CompleteAttachment[]) =>
  attachments.flatMap(({ name, content: [part] }): FileUIPart[] =>
    part?.type === "image"
      ? [
          {
            type: "file",
            mediaType: "image/jpeg",
            filename: name.replace(/(\.\w+)?$/, ".jpg"),
            url: part.image,
          },
        ]
      : [],
  );

/** Returns the images of an unsent question as attachments for the input. */
export const attachmentsOf = (parts: readonly { type: string }[]) =>
  (parts as Partial<FileUIPart>[]).flatMap(
    ({ url, filename = "image" }): CreateAttachment[] =>
      url?.startsWith("data:image/")
        ? [
            {
              type: "image",
              name: filename,
              content: [{ type: "image", image: url }],
            },
          ]
        : [],
  );

/** Stores the documents of a question before it is sent. Unlike the outbox, an upload needs the server. */
export async function storeAttachments(
  client: KalamClient,
  conversation: string,
  question: { id: string; text: string },
  attachments: readonly CompleteAttachment[],
) {
  const calls: [string, unknown[]][] = [];
  for (const { file, content } of attachments) {
    const upload = await client.uploadFile("ai.attachments", file as File);
    calls.push([
      "CALL ai.attach($1, $2, $3, $4)",
      [conversation, question.id, upload, textOf(content)],
    ]);
  }
  await client.transaction([
    [
      "INSERT INTO ai.conversations (id, title) VALUES ($1, left($2, 60)) ON CONFLICT DO NOTHING",
      [conversation, oneLine(question.text)],
    ],
    ...calls,
  ]);
}

/** Shows a stored image, or a button that downloads any other file. */
export function StoredFile({ table, file }: { table: string; file: FileInfo }) {
  const client = useKalam();
  const { run, failure } = useAction();
  const [imageUrl, setImageUrl] = useState<string>();
  useEffect(() => {
    // Without a link, the button remains, and reports the error when it is pressed.
    if (file.mime === "image/jpeg")
      client.createFileLink(table, file).then(
        ({ url }) => setImageUrl(url),
        () => {},
      );
  }, [client, table, file]);
  if (imageUrl)
    return (
      <div className="images">
        <img src={imageUrl} alt={file.name} />
      </div>
    );
  const download = async () => {
    const response = await client.downloadFile(table, file);
    const link = document.createElement("a");
    link.href = URL.createObjectURL(await response.blob());
    link.download = file.name;
    link.click();
  };
  return (
    <>
      <button
        type="button"
        className="attachment"
        onClick={() => run(download)}
      >
        <Icon name="file" />
        {file.name}
      </button>
      {failure && <p role="alert">{failure}</p>}
    </>
  );
}
