import type { LucideIcon } from "lucide-react";
import type { ComponentProps, ReactNode } from "react";

interface Props extends ComponentProps<"button"> {
  icon?: LucideIcon;
  look?: "primary" | "danger" | "quiet";
  /** The accessible name and tooltip, for a button whose text is missing or ambiguous. */
  label?: string;
}

export function Button({
  icon: Icon,
  look,
  label,
  children,
  ...rest
}: Props): ReactNode {
  return (
    <button
      type="button"
      className={`button ${look ?? ""} ${children ? "" : "square"}`}
      aria-label={label}
      title={label}
      {...rest}
    >
      {Icon && <Icon aria-hidden />}
      {children}
    </button>
  );
}
