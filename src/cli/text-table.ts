/** Formats rows as a table whose columns are as wide as their longest entry. A missing entry is `-`. */

export function textTable(heads: readonly string[], rows: readonly (readonly unknown[])[]): string {
  const lines = [heads, ...rows.map((row) => row.map((entry) => String(entry ?? '-')))]
  const widths = heads.map((_, column) => Math.max(...lines.map((line) => line[column]!.length)))
  const lineOf = (line: readonly string[]): string =>
    line
      .map((text, column) => text.padEnd(widths[column]!))
      .join('  ')
      .trimEnd()
  return lines.map((line) => `${lineOf(line)}\n`).join('')
}
