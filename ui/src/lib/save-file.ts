const DOWNLOAD_BEGINS_WITHIN_MS = 60_000;

/** Makes the browser save `contents` as a download. */
export function saveFile(contents: Blob, name: string): void {
  const href = URL.createObjectURL(contents);
  saveUrl(href, name);
  setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_BEGINS_WITHIN_MS);
}

/** Makes the browser download a URL of the same origin. */
export function saveUrl(href: string, name: string): void {
  Object.assign(document.createElement("a"), { href, download: name }).click();
}
