// Previews and downloads a stored file through signed links. A `blob:` URL would give uploaded content the UI's origin.
import { useMutation, useQuery } from "@tanstack/react-query";
import type { FileInfo } from "kalam-link";
import { Download } from "lucide-react";
import type { ReactNode } from "react";
import { Button } from "~/components/button";
import { ErrorBox } from "~/components/placeholders";
import { fileLabel } from "~/lib/format-cells";
import { saveUrl } from "~/lib/save-file";
import { useQueriesAs } from "~/lib/session-context";
import type { Target } from "./row-statements";

/** A link is used immediately, and then remains in the browser's download history. */
const LINK_SECONDS = 300;

export function FilePreview({
  target: { table, asUser },
  file,
}: {
  target: Target;
  file: FileInfo;
}): ReactNode {
  const queries = useQueriesAs(asUser);
  const createLink = () =>
    queries.createFileLink(table.id, file, { expiresInSeconds: LINK_SECONDS });
  const image = useQuery({
    queryKey: ["file", table.id, asUser, file.id],
    queryFn: createLink,
    enabled: file.mime.startsWith("image/"),
    staleTime: "static",
    gcTime: 0,
  });
  const download = useMutation({
    mutationFn: createLink,
    onSuccess: ({ url }) => saveUrl(url, file.name),
  });
  return (
    <div className="stack file-preview">
      <div className="spread">
        <strong>{fileLabel(file)}</strong>
        <Button icon={Download} onClick={() => download.mutate()}>
          Download
        </Button>
      </div>
      {image.data && <img src={image.data.url} alt={file.name} />}
      <ErrorBox error={download.error ?? image.error} />
    </div>
  );
}
