/**
 * Describes the formats of this checkout as fingerprints, one per line: `KIND HASH LABEL`.
 *
 *   shape    a codec's version and its whole declaration, with the fields that no vector uses
 *   code     one entry of a table of kinds or flags, the key of a catalog row, or a Redis data
 *            command after cluster version 1
 *   vector   one line of a snapshot, or the numbers and texts of one golden test
 *   file     a stored directory, backup or inventory
 *
 * Golden tests hold the code to their vectors, and fingerprints hold the vectors. So an encoder can
 * be rewritten freely. The label is only for people, so a file can move.
 */
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { globSync, readFileSync } from 'node:fs'
import { registerHooks } from 'node:module'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import type { GenericSchema } from 'valibot'
import type { Codec } from '../../src/base/codec.ts'
import { headerShapes, incrementTrailerShape, trailerShape } from '../../src/cli/backup/backup-format.ts'
import { inventoryTrailerShape, inventoryVersion } from '../../src/cli/data/inventory-format.ts'
import type { DataCommand } from '../../src/model/redis/command.ts'
import { dataCommands } from '../../src/model/redis/data-commands.ts'
import { codeTables, goldenFiles, goldenTitle, snapshotFiles } from './format-lists.ts'

const root = join(import.meta.dirname, '..', '..')
const textOf = (path: string): string => readFileSync(join(root, path), 'utf8')
const find = (pattern: string): string[] => globSync(pattern, { cwd: root }).sort()

function fingerprint(kind: 'shape' | 'code' | 'vector' | 'file', content: unknown, label: string): string {
  return `${kind} ${hash('sha256', content instanceof Uint8Array ? content : JSON.stringify(content)).slice(0, 12)} ${label}`
}

/** Returns constants of a module, even if it does not export them. */
async function constantsOf<Value>(path: string, names: readonly string[]): Promise<[string, Value][]> {
  const wanted = `${pathToFileURL(join(root, path))}?${names}`
  const hooks = registerHooks({
    load(url, context, next) {
      const loaded = next(url, context)
      return url === wanted ? { ...loaded, source: `${loaded.source}\nexport default { ${names} }` } : loaded
    },
  })
  return Object.entries((await import(wanted).finally(() => hooks.deregister())).default)
}

/** Returns what a valibot schema accepts, without the order of its declarations and the words of its errors. */
function structureOf(part: unknown): unknown {
  if (typeof part !== 'object' || part === null) return typeof part === 'function' ? undefined : part
  if (Array.isArray(part)) return part.map(structureOf)
  const { type, entries, options, message, wrapped, item, items, key, value, literal, requirement, pipe } =
    part as Record<string, unknown>
  const sorted = (parts: readonly unknown[]): string[] => parts.map((each) => JSON.stringify(structureOf(each))).sort()
  return [
    type,
    sorted(Object.entries(entries ?? {})),
    sorted((options ?? []) as unknown[]),
    // The checks of src/base/shape.ts state their bounds only in their messages.
    type === 'custom' && String(message).match(/-?\d+/g),
    structureOf([wrapped, item, items, key, value, literal, requirement, pipe]),
  ]
}

async function ofSource(path: string): Promise<string[]> {
  const source = textOf(path)
  const keys = [...source.matchAll(/const \w*[rR]owKey = '(.+)'/g)].map(([, key]) =>
    fingerprint('code', key, `${path}: the row "${key}"`),
  )
  const names = [...source.matchAll(/^(?:export )?const (\w+) = new Codec\b/gm)].map(([, name]) => name!)
  assert.equal(names.length, source.match(/new Codec\b/g)?.length ?? 0, `Make each codec of ${path} a constant`)
  const codecs = names.length === 0 ? [] : await constantsOf<Codec<GenericSchema>>(path, names)
  return [
    ...keys,
    ...codecs.map(([name, { version, shape }]) =>
      fingerprint('shape', structureOf([version, shape]), `${path}: ${name}`),
    ),
  ]
}

async function ofTables(path: string, names: readonly string[]): Promise<string[]> {
  return (await constantsOf<object>(path, names)).flatMap(([table, entries]) =>
    Object.entries(entries).map(([name, value]) => {
      const entry = `${table}.${name} = ${value?.code ?? value}`
      return fingerprint('code', entry, `${path}: ${entry}`)
    }),
  )
}

/** A comment, a text, a name or a number. */
const token = /\/\/.*|\/\*[\s\S]*?\*\/|'(?:\\.|[^'\\\n])*'|`[^`]*`|\w+/g

/** Each golden test counts with the constants of its file that it uses, but without its title. */
function ofGoldenTests(path: string): string[] {
  const statements = textOf(path).split(/^(?=[a-z])/m)
  const constants = new Map(statements.map((statement) => [/^const (\w+)/.exec(statement)?.[1], statement]))
  const found = statements.flatMap((statement) => {
    const [, title, body] = /^test\('(.*?)', ((?:async )?\(.*)/s.exec(statement) ?? []
    if (title === undefined || /\((slow|nightly)\)$/.test(title)) return []
    if (!goldenTitle.test(title) && !/\bhex\(|'(?:[0-9a-f]{2} ?){10,}'/.test(body!)) return []
    const used = new Set([body!])
    const literals: string[] = []
    for (const code of used) {
      for (const word of code.match(token) ?? []) {
        if (/^['`\d]/.test(word)) literals.push(word)
        else if (constants.has(word)) used.add(constants.get(word)!)
      }
    }
    return fingerprint('vector', literals, `${path}: ${title}`)
  })
  assert.ok(found.length > 0, `${path} has no golden test that runs in "npm test"`)
  return found
}

function ofSnapshot(path: string): string[] {
  return [...textOf(path).matchAll(/^exports\[`([^:]+).*\n([^`]+)/gm)].flatMap(([, title, lines]) =>
    lines!.match(/".*"/g)!.map((line) => fingerprint('vector', line, `${path}: ${title}`)),
  )
}

export function commandFingerprint({ name, since }: DataCommand): string {
  return fingerprint('code', [name, since], `the Redis command ${name} of cluster version ${since}`)
}

function ofBackups(): string[] {
  const backups = [...headerShapes].map(([version, header]) => {
    const trailer = 'base' in header.entries ? incrementTrailerShape : trailerShape
    return fingerprint('shape', structureOf([version, header, trailer]), `the JSON of a backup of format ${version}`)
  })
  const inventory = structureOf([inventoryVersion, inventoryTrailerShape])
  return [...backups, fingerprint('shape', inventory, `the JSON of an inventory of format ${inventoryVersion}`)]
}

export async function fingerprints(): Promise<string[]> {
  const all = ofBackups()
  for (const path of find('src/**/*.ts')) all.push(...(await ofSource(path)))
  for (const [path, names] of Object.entries(codeTables)) all.push(...(await ofTables(path, names)))
  for (const command of dataCommands.values()) if (command.since !== undefined) all.push(commandFingerprint(command))
  for (const path of find('test/stored-formats/{version-*,vectors}/*'))
    all.push(fingerprint('file', readFileSync(join(root, path)), path))
  return [...all, ...goldenFiles.flatMap(ofGoldenTests), ...snapshotFiles.flatMap(ofSnapshot)]
}
