import type { FileInfo } from "kalam-link";
import { useKalam } from "kalam-link/react";
import { useEffect, useState } from "react";
import { useAction } from "./shared/use-action";

const DOWNLOAD_BEGINS_WITHIN_MS = 60_000;

/** Shows a message's file as a download button, with a preview if the file is an image. */
export function Attachment({ file }: { file: FileInfo }) {
  const client = useKalam();
  const { run, isBusy, failure } = useAction();
  const download = async () => {
    const response = await client.downloadFile("chat_app.messages", file);
    const link = document.createElement("a");
    link.href = URL.createObjectURL(await response.blob());
    link.download = file.name;
    link.click();
    setTimeout(() => URL.revokeObjectURL(link.href), DOWNLOAD_BEGINS_WITHIN_MS);
  };
  return (
    <div className="attachment">
      {file.mime.startsWith("image/") && (
        <Preview id={file.id} name={file.name} />
      )}
      <button type="button" disabled={isBusy} onClick={() => run(download)}>
        {file.name} ({Math.ceil(file.size / 1000).toLocaleString()} kB)
      </button>
      {failure && <p role="alert">{failure}</p>}
    </div>
  );
}

/** Loads an image through a signed link, because `<img>` cannot send an access token. */
function Preview({ id, name }: { id: string; name: string }) {
  const client = useKalam();
  const [url, setUrl] = useState<string>();
  const [isLoaded, setIsLoaded] = useState(false);
  useEffect(() => {
    if (isLoaded) return;
    const load = () =>
      client.createFileLink("chat_app.messages", { id }).then(
        (link) => setUrl(link.url),
        () => setUrl(undefined),
      );
    void load();
    // A failure is retried after the next reconnect.
    return client.onConnect(load);
  }, [client, id, isLoaded]);
  return url && <img src={url} alt={name} onLoad={() => setIsLoaded(true)} />;
}
