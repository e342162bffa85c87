/** The version of this program, from its package.json. */
import { packageRequire } from './package-require.ts'

const manifest = packageRequire()('sunwise/package.json') as { readonly version: string }

export const version: string = manifest.version
