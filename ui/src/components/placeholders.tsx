// Placeholders for the loading, empty and error states.
import type { UseQueryResult } from "@tanstack/react-query";
import { KalamError } from "kalam-link";
import type { LucideIcon } from "lucide-react";
import type { ReactNode } from "react";
import { Button } from "./button";

export function Loading({
  children = "Loading…",
}: {
  children?: string;
}): ReactNode {
  return <output className="empty loading">{children}</output>;
}

export function Empty({
  icon: Icon,
  title,
  action,
  children,
}: {
  icon: LucideIcon;
  title: string;
  action?: ReactNode;
  children: ReactNode;
}): ReactNode {
  return (
    <div className="empty">
      <Icon aria-hidden />
      <h2>{title}</h2>
      <p>{children}</p>
      {action}
    </div>
  );
}

export function ErrorBox({
  error,
  children,
}: {
  error: Error | null | undefined;
  children?: ReactNode;
}): ReactNode {
  if (!error) return null;
  const known = error instanceof KalamError ? error : undefined;
  const hint =
    known?.code === "UNREACHABLE"
      ? "check that the server is running, then try again"
      : known?.hint;
  return (
    <div className="error" role="alert">
      <div>
        <strong>{error.message}</strong>
        {known?.context && <p>Context: {known.context}</p>}
        {hint && <p>Hint: {hint}</p>}
        {known && <small>{known.code}</small>}
      </div>
      {children}
    </div>
  );
}

/** Renders a query's data. Earlier data stays on screen while the server is unreachable, so unsaved input survives. */
export function QueryContent<T>({
  query,
  children,
}: {
  query: UseQueryResult<T>;
  children: (data: T) => ReactNode;
}): ReactNode {
  return (
    <>
      <ErrorBox error={query.error}>
        <Button onClick={() => query.refetch()}>Try again</Button>
      </ErrorBox>
      {query.data === undefined
        ? query.isPending && <Loading />
        : children(query.data)}
    </>
  );
}
