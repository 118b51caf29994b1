import type { ReactNode } from "react";

export function PageHeader({
  title,
  about,
  children,
}: {
  title: ReactNode;
  about?: string;
  children?: ReactNode;
}): ReactNode {
  return (
    <header className="page-header">
      <h1>{title}</h1>
      {about && <p>{about}</p>}
      <div className="actions">{children}</div>
    </header>
  );
}

export function Section({
  title,
  actions,
  children,
}: {
  title: string;
  actions?: ReactNode;
  children: ReactNode;
}): ReactNode {
  return (
    <div className="card">
      <header>
        <h2>{title}</h2>
        {actions}
      </header>
      {children}
    </div>
  );
}

export type Tone = "good" | "warning" | "bad" | "info";

export function Badge({
  tone,
  children,
}: {
  tone?: Tone;
  children: ReactNode;
}): ReactNode {
  return <span className={`badge ${tone ?? ""}`}>{children}</span>;
}
