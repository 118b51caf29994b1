// Prepares images for a model, and copies them into a shared conversation.
import type { FileUIPart } from "ai";
import type { FileInfo, KalamClient } from "kalam-link";

/** The longest edge that providers use. They scale larger images down, or reject them. */
const PIXELS_MAX = 1_568;
const STORED = "kalam-file:";

/** An SVG file is attached as text. */
export const isImage = ({ type }: File) =>
  type.startsWith("image/") && type !== "image/svg+xml";

/** Returns the data URL of a small JPEG, which every provider accepts. It lacks the original's metadata, such as its location. */
export async function readImage(file: File): Promise<string> {
  const image = await createImageBitmap(file).catch((cause) => {
    throw new Error("This image is damaged or has an unknown format.", {
      cause,
    });
  });
  const scale = Math.min(PIXELS_MAX / Math.max(image.width, image.height), 1);
  const canvas = document.createElement("canvas");
  canvas.width = Math.ceil(image.width * scale);
  canvas.height = Math.ceil(image.height * scale);
  const context = canvas.getContext("2d") as CanvasRenderingContext2D;
  // Transparent pixels would become black.
  context.fillStyle = "white";
  context.fillRect(0, 0, canvas.width, canvas.height);
  context.imageSmoothingQuality = "high";
  context.drawImage(image, 0, 0, canvas.width, canvas.height);
  return canvas.toDataURL("image/jpeg", 0.9);
}

/** Copies a stored message's image for a row of `table`. A large image is in `ai.files`, and a small one in its URL. */
export async function copyImage(
  client: KalamClient,
  { url, mediaType, filename = "image" }: FileUIPart,
  table: string,
): Promise<FileInfo | undefined> {
  if (url.startsWith(STORED)) {
    const row = await client.queryOne(
      "SELECT file FROM ai.files WHERE id = $1 LIMIT 1",
      [url.slice(STORED.length)],
    );
    return row ? client.copyFile("ai.files", row.file, table) : undefined;
  }
  const bytes = Uint8Array.from(atob(url.slice(url.indexOf(",") + 1)), (byte) =>
    byte.charCodeAt(0),
  );
  return client.uploadFile(
    table,
    new File([bytes], filename, { type: mediaType }),
  );
}
