/** The version of this program, from its package.json. */
import { packageRequire } from './package-require.ts'

const manifest = packageRequire()('sunwise/package.json') as { readonly version: string }

export const version: string = manifest.version

/** Defined by deploy/build-code.ts. Empty if the build does not know its commit. */
declare const BUILD_COMMIT: string | undefined

/** The version with the commit as its build metadata, such as "0.1.0+84c3c94a". The sources have no commit. */
export const build: string = typeof BUILD_COMMIT === 'string' && BUILD_COMMIT ? `${version}+${BUILD_COMMIT}` : version
