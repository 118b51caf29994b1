import type { ComponentProps } from "react";

const PATHS = {
  check: "m5 13 4 4L19 7",
  close: "m6 6 12 12M18 6 6 18",
  copy: "M9 9h11v11H9zM5 15H4V4h11v1",
  down: "M12 5v14m-6-6 6 6 6-6",
  edit: "m4 20 1-5L16 4l4 4L9 19zM13.5 6.5l4 4",
  file: "M6 3h8l5 5v13H6zM13 3v6h6",
  left: "m14 6-6 6 6 6",
  link: "M9 7H7a5 5 0 0 0 0 10h2m6-10h2a5 5 0 0 1 0 10h-2M8 12h8",
  menu: "M4 7h16M4 12h16M4 17h16",
  plus: "M12 5v14M5 12h14",
  repeat: "M19.5 14a8 8 0 1 1-1.5-7l2 2m0-5v5h-5",
  right: "m10 6 6 6-6 6",
  stop: "M8 8h8v8H8z",
  tasks: "m4 7 2 2 3-4M13 7h7M4 16l2 2 3-4m4 2h7",
  trash: "M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13",
  up: "M12 19V5m-6 6 6-6 6 6",
};
type Name = keyof typeof PATHS;

export function Icon({ name }: { name: Name }) {
  return (
    <svg className={`icon ${name}`} viewBox="0 0 24 24" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}

export function IconButton({
  icon,
  label,
  ...props
}: { icon: Name; label: string } & ComponentProps<"button">) {
  return (
    <button
      type="button"
      className="icon-button"
      aria-label={label}
      title={label}
      {...props}
    >
      <Icon name={icon} />
    </button>
  );
}
