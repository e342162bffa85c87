/** Writes the Markdown that VitePress reads: a copy of the pages, and the API reference. */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { writeApiReference } from './api-reference.ts'
import { copyPages, generated } from './pages.ts'

rmSync(generated, { recursive: true, force: true })
copyPages()
await writeApiReference(join(generated, 'api'))
