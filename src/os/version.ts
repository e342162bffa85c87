/** The version of this program, from its package.json. */
import { createRequire } from 'node:module'

const manifest = createRequire(import.meta.url)('sunwise/package.json') as { readonly version: string }

export const version: string = manifest.version
