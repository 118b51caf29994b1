// Uploads the files that are chosen in a row form. The form's statement then writes them to the row.
import { type ReactNode, useEffect, useRef } from "react";
import { FileField } from "~/components/fields";
import { ErrorBox } from "~/components/placeholders";
import { useQueriesAs } from "~/lib/session-context";
import type { Target } from "./row-statements";

export type Upload =
  | { kind: "sending"; fraction: number }
  | { kind: "failed"; error: Error }
  | { kind: "stored"; id: string };

/** Returns the text of an upload's FILE value. Throws an error for the user unless the upload has succeeded. */
export function uploadText(column: string, upload: Upload | undefined): string {
  if (upload?.kind === "stored") return JSON.stringify({ id: upload.id });
  throw new Error(
    upload?.kind === "sending" ? "Uploading…" : `Choose a file for ${column}.`,
  );
}

/** A file input that uploads immediately. Choosing another file or closing the form aborts the upload. */
export function UploadField({
  target,
  label,
  value,
  onChange,
}: {
  target: Target;
  label: string;
  value: Upload | undefined;
  onChange: (upload: Upload | undefined) => void;
}): ReactNode {
  const queries = useQueriesAs(target.asUser);
  const inFlight = useRef<AbortController>(undefined);
  useEffect(() => () => inFlight.current?.abort(), []);
  const choose = (file: File | undefined) => {
    inFlight.current?.abort();
    if (!file) return onChange(undefined);
    inFlight.current = new AbortController();
    const { signal } = inFlight.current;
    const report = (upload: Upload) => signal.aborted || onChange(upload);
    report({ kind: "sending", fraction: 0 });
    queries
      .uploadFile(target.table.id, file, {
        signal,
        onProgress: ({ loaded, total }) =>
          report({ kind: "sending", fraction: loaded / (total || 1) }),
      })
      .then(
        ({ id }) => report({ kind: "stored", id }),
        (error) => report({ kind: "failed", error }),
      );
  };
  return (
    <div>
      <FileField label={label} hint="FILE" onChange={choose} />
      {value?.kind === "sending" && (
        <progress aria-label={`Upload of ${label}`} value={value.fraction} />
      )}
      {value?.kind === "failed" && <ErrorBox error={value.error} />}
    </div>
  );
}
