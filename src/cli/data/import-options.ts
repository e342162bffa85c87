/** Parses the flags that say how `import` reads a file. */
import { SunwiseError } from '../../base/errors.ts'
import { type CommandContext, parsedOption, ttlOption } from '../command-context.ts'
import { flagOf, integerFrom } from '../settings.ts'
import type { DecimalMark } from './csv-numbers.ts'
import { KeyTemplate } from './key-template.ts'

export type FileOptions = {
  /** With it, each whole record is a value. */
  readonly key: KeyTemplate | undefined
  /** For the records without an expiry of their own. Infinity: they never expire. */
  readonly ttlMs: number | undefined
  readonly ttlField: string | undefined
  readonly encoding: string | undefined
  readonly skip: number
  readonly allowsLoss: boolean
  readonly numbers: readonly string[]
  readonly decimal: DecimalMark | undefined
  readonly trims: boolean
}

export const csvFlags = ['numbers', 'decimal', 'trim'] as const
export const fileFlags = ['key', 'keyField', 'ttlField', 'encoding', 'skip', ...csvFlags] as const
type FileFlag = (typeof fileFlags)[number]

/** @throws BAD_CONFIG if one of these options is given. `why` completes the message */
export function refuseFlags(context: CommandContext<'import'>, names: readonly FileFlag[], why: string): void {
  const given = names.find((name) => context.options[name] !== undefined)
  if (given !== undefined) throw new SunwiseError('BAD_CONFIG', `${flagOf(given)} ${why}`)
}

/** @throws BAD_CONFIG */
export function fileOptionsOf(context: CommandContext<'import'>): FileOptions {
  const decimalIn = (text: string): DecimalMark | undefined => (text === ',' || text === '.' ? text : undefined)
  return {
    key: keyTemplateOf(context),
    ttlMs: ttlOption(context),
    ttlField: context.options.ttlField,
    encoding: parsedOption(context, 'encoding', encodingIn, 'an encoding, such as windows-1252, utf-16le or shift_jis'),
    skip: parsedOption(context, 'skip', integerFrom(0), 'a number') ?? 0,
    allowsLoss: context.options.allowLoss === true,
    numbers: context.options.numbers?.split(',').map((name) => name.trim()) ?? [],
    decimal: parsedOption(context, 'decimal', decimalIn, 'a comma or a point'),
    trims: context.options.trim === true,
  }
}

function keyTemplateOf(context: CommandContext<'import'>): KeyTemplate | undefined {
  const template = context.options.key
  if (template !== undefined) {
    refuseFlags(context, ['keyField'], 'and --key each describe the key: give only one of them')
    return KeyTemplate.parse(template)
  }
  const fieldsIn = (text: string): string[] | undefined => (text.split(',').length <= 2 ? text.split(',') : undefined)
  const fields = parsedOption(context, 'keyField', fieldsIn, 'one name, or two with a comma')
  return fields && KeyTemplate.ofFields(fields)
}

function encodingIn(label: string): string | undefined {
  try {
    return new TextDecoder(label).encoding
  } catch {
    return undefined
  }
}
