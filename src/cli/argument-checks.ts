/** Checks the operands and the flags of every command before it runs. */
import type { Command } from 'commander'
import { checkPath } from './paths.ts'
import { refuseEmpty } from './settings.ts'

/** Operands and flags that are data, so they may be empty. An empty `key` fails later, with BAD_KEY. */
const mayBeEmpty = ['key', 'value', 'add', 'remove']
/** Parts of keys, in which white space counts like any other character. */
const keyParts = ['prefix', 'gt', 'gte', 'lt', 'lte']

/** Refuses operands and flags that are empty, and mistaken paths in those that the help calls a file or a directory. */
export function checkArguments(command: Command): void {
  const check = (source: string, name: string, usage: string, value: unknown): void => {
    checkPath(source, usage, value)
    if (mayBeEmpty.includes(name) || (keyParts.includes(name) && value !== '')) return
    // The placeholder of a comma-separated list is a plural, such as <hosts>.
    for (const word of [value].flat()) refuseEmpty(source, word, usage.endsWith('s>'))
  }
  for (const [index, operand] of command.registeredArguments.entries())
    check(`The ${operand.name()} argument`, operand.name(), `<${operand.name()}>`, command.processedArgs[index])
  for (const option of command.options)
    check(`--${option.name()}`, option.name(), option.flags, command.getOptionValue(option.attributeName()))
}
