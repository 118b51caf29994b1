import type { FileInfo } from "kalam-link";
import { useKalam } from "kalam-link/react";
import { useEffect, useRef, useState } from "react";

interface Upload {
  name: string;
  /** The part that has been sent, from 0 to 1. */
  fraction?: number;
  /** The value to write to the message, once the upload has finished. */
  stored?: FileInfo;
  failure?: string;
}

/** Uploads the attachment of the next message while the user types. The server deletes an upload that is never sent. */
export function useUpload() {
  const client = useKalam();
  const [upload, setUpload] = useState<Upload>();
  const inFlight = useRef<AbortController>(undefined);
  useEffect(() => () => inFlight.current?.abort(), []);

  const detach = () => {
    inFlight.current?.abort();
    setUpload(undefined);
  };

  const attach = async (file: File) => {
    detach();
    inFlight.current = new AbortController();
    const { signal } = inFlight.current;
    const { name } = file;
    setUpload({ name, fraction: 0 });
    try {
      const stored = await client.uploadFile("chat_app.messages", file, {
        signal,
        onProgress: ({ loaded, total }) =>
          setUpload({ name, fraction: loaded / (total || 1) }),
      });
      if (!signal.aborted) setUpload({ name, stored });
    } catch (error) {
      if (!signal.aborted)
        setUpload({ name, failure: (error as Error).message });
    }
  };
  return { upload, attach, detach };
}
