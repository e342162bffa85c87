type Props<Value extends string> = {
  label: string
  /** The values, each with its text. */
  options: Readonly<Record<Value, string>>
  value: Value
  onChange(value: NoInfer<Value>): void
}

/** A choice among a few views. */
export function Segments<Value extends string>({ label, options, value, onChange }: Props<Value>) {
  return (
    <fieldset class="segments" aria-label={label}>
      {(Object.keys(options) as Value[]).map((option) => (
        <button
          key={option}
          type="button"
          aria-pressed={option === value}
          onClick={() => option !== value && onChange(option)}
        >
          {options[option]}
        </button>
      ))}
    </fieldset>
  )
}
