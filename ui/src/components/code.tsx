import type { ReactNode } from "react";

/** A scrollable region. It is focusable so that keyboard users can scroll it. */
export function ScrollArea({
  label,
  className,
  children,
}: {
  label: string;
  className: string;
  children: ReactNode;
}): ReactNode {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: arrow keys scroll it.
    <section className={className} aria-label={label} tabIndex={0}>
      {children}
    </section>
  );
}

export function Code(props: { label: string; children: string }): ReactNode {
  return <ScrollArea className="code" {...props} />;
}
