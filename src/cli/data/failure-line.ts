import { SunwiseError } from '../../base/errors.ts'
import { jsonText, print, type Terminal } from '../terminal.ts'

/** Ends an export or a list on standard output with a line that `import` refuses. The output may be what has failed. */
export async function printFailureLine({ stdout }: Terminal, error: unknown): Promise<void> {
  const code = error instanceof SunwiseError ? error.code : 'INTERNAL'
  const detail = error instanceof Error ? error.message : String(error)
  await print(stdout, `${jsonText({ problem: { code, detail } })}\n`).catch(() => undefined)
}
