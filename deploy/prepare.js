/**
 * Builds `dist/` unless it is up to date. Package managers run this in a clone, and also in the
 * temporary clone from which they install a git URL. It is JavaScript, because the project's own
 * Node may be missing, and Node does not run TypeScript below `node_modules`.
 */
import { spawnSync } from 'node:child_process'
import { cpSync, existsSync, mkdtempSync, readdirSync, rmSync, statSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'

const root = dirname(dirname(fileURLToPath(import.meta.url)))
const dist = join(root, 'dist')
const inputs = ['src', 'deploy', 'package.json', 'package-lock.json', '.npmrc', 'tsconfig.json', 'tsconfig.build.json']

/** Returns the time of the last change in a file or a folder, or 0 if it is missing. */
function changedMs(path) {
  const stats = statSync(path, { throwIfNoEntry: false })
  if (!stats?.isDirectory()) return stats?.mtimeMs ?? 0
  return Math.max(stats.mtimeMs, ...readdirSync(path).map((name) => changedMs(join(path, name))))
}

function isUpToDate() {
  // Only a finished build has an SBOM, and only a full one has types.
  const builtMs = Math.min(changedMs(join(dist, 'sbom.cdx.json')), changedMs(join(dist, 'index.d.ts')))
  return inputs.every((name) => changedMs(join(root, name)) < builtMs)
}

/** Returns the exit code of a command. Uses a shell, because npm is a batch file on Windows. */
const run = (command, cwd) => spawnSync(command, { cwd, shell: true, stdio: 'inherit' }).status ?? 1

/**
 * Builds where the development dependencies are missing, as with `--omit=dev`, in a global install
 * or with Bun. They go into a temporary copy, so that the user gets only what was asked for.
 */
function buildInCopy() {
  const copy = mkdtempSync(join(tmpdir(), 'sunwise-build-'))
  try {
    for (const name of inputs.filter((input) => existsSync(join(root, input))))
      cpSync(join(root, name), join(copy, name), { recursive: true })
    // The build reads its commit there.
    symlinkSync(join(root, '.git'), join(copy, '.git'), 'junction')
    // These flags override those of the running install, which npm passes on in the environment.
    const flags = '--global=false --location=project --dry-run=false --include=dev --include=optional'
    const code = run(`npm ci --ignore-scripts ${flags} && npm rebuild node ${flags} && npm run build ${flags}`, copy)
    if (code !== 0) return code
    rmSync(dist, { recursive: true, force: true })
    cpSync(join(copy, 'dist'), dist, { recursive: true })
    return 0
  } finally {
    rmSync(copy, { recursive: true, force: true })
  }
}

/** Returns whether npm is about to install a global link to its temporary clone, which it then deletes. */
function wouldLinkTemporaryClone() {
  const { npm_config_global, npm_config_location, npm_config_install_links, _PACOTE_NO_PREPARE_ } = process.env
  const isGlobal = npm_config_global === 'true' || npm_config_location === 'global'
  // npm sets the last variable only while it prepares a git URL.
  return isGlobal && npm_config_install_links !== 'true' && _PACOTE_NO_PREPARE_ !== undefined
}

if (wouldLinkTemporaryClone()) {
  console.error('Cannot install Sunwise globally from git this way. Run: npm install -g --install-links URL')
  process.exitCode = 1
} else if (!isUpToDate()) {
  const hasTools = existsSync(join(root, 'node_modules', 'esbuild'))
  process.exitCode = hasTools ? run('node deploy/build.ts', root) : buildInCopy()
}
