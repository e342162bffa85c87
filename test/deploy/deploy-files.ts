/** Reads the files of deploy/, and checks what all ways to run a node have in common. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseAllDocuments } from 'yaml'
import { parseDurationMs } from '../../src/base/duration.ts'
import { parseBytes } from '../../src/cli/quantity.ts'
import { resolveSettings, SettingTable } from '../../src/cli/settings.ts'
import { routes } from '../../src/server/http/routes/routes.ts'
import { residentBytesMax } from '../../src/threads/memory-plan.ts'

export type Yaml = undefined | string | readonly Yaml[] | YamlMapping
export type YamlMapping = { readonly [key: string]: Yaml }

const isMapping = (value: Yaml): value is YamlMapping => typeof value === 'object' && !Array.isArray(value)

/** Parses YAML. All scalars stay strings, like the variables and flags that they are compared with. */
export function documentsOf(text: string): Yaml[] {
  return parseAllDocuments(text, { schema: 'failsafe', merge: true }).map((document) => {
    assert.deepEqual([...document.errors, ...document.warnings], [])
    return document.toJS()
  })
}

export const root = join(import.meta.dirname, '../..')
export const textOf = (...path: string[]): string => readFileSync(join(root, ...path), 'utf8')
export const manifest = JSON.parse(textOf('package.json')) as {
  readonly version: string
  readonly bin: { readonly sunwise: string }
  readonly devDependencies: Readonly<Record<string, string>>
}
export const dockerfile = textOf('deploy', 'Dockerfile')

export const httpPort = SettingTable.http.fallback!.split(':')[1]!
/** The default port of `--peer`. */
export const peerPort = String(SettingTable.peer.parse('0.0.0.0')!.port)
export const image = `sunwise:${manifest.version}`
export const routePaths: readonly string[] = routes.map(({ path }) => path)

/** Returns the value at a path of keys and indices, or undefined. */
export function at(value: Yaml, ...path: (string | number)[]): Yaml {
  let found = value
  for (const step of path) {
    if (typeof step === 'number') found = Array.isArray(found) ? found[step] : undefined
    else found = isMapping(found) ? found[step] : undefined
  }
  return found
}

export function word(value: Yaml, ...path: (string | number)[]): string {
  const found = at(value, ...path)
  assert.ok(typeof found === 'string', `${path.join('.')} is a scalar`)
  return found
}

export function list(value: Yaml, ...path: (string | number)[]): readonly Yaml[] {
  const found = at(value, ...path)
  assert.ok(Array.isArray(found), `${path.join('.')} is a list`)
  return found
}

export function mapping(value: Yaml, ...path: (string | number)[]): YamlMapping {
  const found = at(value, ...path)
  assert.ok(isMapping(found), `${path.join('.')} is a mapping`)
  return found
}

/** Returns the lines without comments, with continuation lines joined. */
export function instructionsOf(text: string): string[] {
  const lines = text.split('\n').filter((line) => !line.startsWith('#'))
  return lines
    .join('\n')
    .replaceAll(/\\\n\s*/g, '')
    .split('\n')
    .filter((line) => line !== '')
}

/** Variables that the image sets for every container. */
export const imageEnvironment = Object.fromEntries(
  [...dockerfile.match(/^ENV (.+)$/m)![1]!.matchAll(/(SUNWISE_[A-Z_]+)=(\S+)/g)].map(([, name, value]) => [
    name!,
    value!,
  ]),
)

/** Resolves variables and flags as the program does. Ignores variables of other programs. */
export function settingsOf(
  environment: Readonly<Record<string, string>>,
  flags: Readonly<Record<string, string>> = {},
) {
  return resolveSettings({ flags, environment }).values
}

type Settings = ReturnType<typeof settingsOf>

export const secretFilesOf = ({ tlsCert, tlsKey, peerCert, peerKey, peerCa, adminFile }: Settings): string[] => [
  tlsCert,
  tlsKey,
  peerCert,
  peerKey,
  peerCa,
  adminFile,
]

/** Checks that clients and nodes use TLS, and that there is a first admin. */
export function assertSecure(settings: Settings): void {
  assert.deepEqual([settings.insecure, settings.behindTlsProxy], [false, false])
  for (const path of secretFilesOf(settings)) assert.match(path, /^\/etc\/sunwise\//)
}

/**
 * Checks that a memory limit covers the plan of a member, and is at most 50% larger than necessary.
 */
export function assertFits(limit: string, { memory, shards }: Settings): void {
  assert.ok(typeof memory === 'number')
  const bytes = parseBytes(limit.replace(/i$/, ''))
  assert.ok(bytes !== undefined, `${limit} is a size`)
  const least = residentBytesMax(memory, { shards, isMember: true })
  assert.ok(bytes >= least && bytes <= 1.5 * least, `${limit} for a budget of ${memory} bytes`)
}

/** Maximum time to close after a drain. */
const closeMs = 15_000

export function assertStops(grace: string, drainMs: number, pauseMs = 0): void {
  const graceMs = parseDurationMs(/^\d+$/.test(grace) ? `${grace}s` : grace)!
  assert.ok(graceMs >= pauseMs + drainMs + closeMs, `${grace} to stop, of which ${drainMs} ms drain`)
}
