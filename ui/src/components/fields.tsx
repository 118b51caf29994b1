import { type ComponentProps, type ReactNode, useId } from "react";

interface Control<T> {
  label: string;
  value: T;
  onChange: (value: T) => void;
}

interface Labelled {
  label: string;
  hint?: string;
  /** Hides the label visually, but keeps it for screen readers. */
  compact?: boolean;
}

function Frame({
  label,
  hint,
  compact,
  children,
}: Labelled & {
  children: (control: { id: string; "aria-describedby"?: string }) => ReactNode;
}): ReactNode {
  const id = useId();
  return (
    <div className="field">
      <label htmlFor={id} className={compact ? "unseen" : undefined}>
        {label}
      </label>
      {children({ id, "aria-describedby": hint && `${id}-hint` })}
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

export function TextField({
  label,
  hint,
  compact,
  onChange,
  ...rest
}: Control<string> &
  Labelled &
  Omit<ComponentProps<"input">, "onChange">): ReactNode {
  return (
    <Frame {...{ label, hint, compact }}>
      {(control) => (
        <input
          autoComplete="off"
          autoCapitalize="off"
          spellCheck={false}
          onChange={(event) => onChange(event.target.value)}
          {...control}
          {...rest}
        />
      )}
    </Frame>
  );
}

/** A multiline text field. Enter submits the form, and Shift+Enter inserts a line break. */
export function MultilineField({
  label,
  hint,
  compact,
  onChange,
  ...rest
}: Control<string> &
  Labelled &
  Omit<ComponentProps<"textarea">, "onChange">): ReactNode {
  return (
    <Frame {...{ label, hint, compact }}>
      {(control) => (
        <textarea
          rows={Math.min(rest.value.split("\n").length, 6)}
          spellCheck={false}
          onChange={(event) => onChange(event.target.value)}
          onKeyDown={(event) => {
            if (
              event.key !== "Enter" ||
              event.shiftKey ||
              event.nativeEvent.isComposing
            )
              return;
            event.preventDefault();
            event.currentTarget.form?.requestSubmit();
          }}
          {...control}
          {...rest}
        />
      )}
    </Frame>
  );
}

export function FileField({
  onChange,
  ...frame
}: Labelled & { onChange: (file: File | undefined) => void }): ReactNode {
  return (
    <Frame {...frame}>
      {(control) => (
        <input
          type="file"
          onChange={(event) => onChange(event.target.files?.[0])}
          // The screen behind the form would import a dropped file.
          onDragOver={(event) => event.stopPropagation()}
          onDrop={(event) => event.stopPropagation()}
          {...control}
        />
      )}
    </Frame>
  );
}

export function SearchField(props: Control<string>): ReactNode {
  return (
    <TextField compact type="search" placeholder={props.label} {...props} />
  );
}

export function SelectField<T extends string>({
  options,
  value,
  onChange,
  textOf = String,
  ...frame
}: Control<T> &
  Labelled & {
    options: readonly T[];
    textOf?: (option: T) => string;
  }): ReactNode {
  return (
    <Frame {...frame}>
      {(control) => (
        <select
          value={value}
          onChange={(event) => onChange(event.target.value as T)}
          {...control}
        >
          {options.map((option) => (
            <option key={option} value={option}>
              {textOf(option)}
            </option>
          ))}
        </select>
      )}
    </Frame>
  );
}

export function CheckField({
  label,
  value,
  onChange,
  disabled,
}: Control<boolean> & { disabled?: boolean }): ReactNode {
  return (
    <label className="check">
      <input
        type="checkbox"
        checked={value}
        disabled={disabled}
        onChange={(event) => onChange(event.target.checked)}
      />
      {label}
    </label>
  );
}

/** A segmented control that selects one of a few views. */
export function Switcher<T extends string>({
  label,
  options,
  value,
  onChange,
}: Control<T> & { options: readonly T[] }): ReactNode {
  return (
    <fieldset className="switcher" aria-label={label}>
      {options.map((option) => (
        <button
          key={option}
          type="button"
          aria-pressed={option === value}
          onClick={() => onChange(option)}
        >
          {option}
        </button>
      ))}
    </fieldset>
  );
}
