/** Draws data commands from their declared syntax, with valid and invalid arguments. */
import type { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { DataCommand } from '../../../src/model/redis/command.ts'

const texts = ['', 'a', 'b', 'ab', 'ba', 'abcab', '0', '1', '10', '-3', '1.5', '007', ' 1', '__proto__', '"\\\r\n\0']
const binaryTexts = ['\xc3\xa9', '\xc3', '\xa9', '\xed\xa0\x80', '\\u00e9']
const extremes = ['9223372036854775807', '-9223372036854775808', '9223372036854775808']
const notIntegers = ['', 'a', '1.5', '+1', '01', '-0']
const patterns = [
  'a*',
  '*b',
  '?',
  '??*',
  '[ab]*',
  '[^a]',
  '[0-9]*',
  '[b-a]?',
  '*\\*',
  '\\a',
  '[',
  '[a',
  '[^',
  '*a*b*',
  '[]a]',
]

/** A valid time is so far ahead that nothing expires during a test, and no two are alike. */
function timeOf(random: SeededRandom, unitMs: number, baseMs: number): string {
  if (random.chance(1, 5))
    return random.pick(['0', '-1', 'a', '1.5', '9223372036854775807'].slice(0, unitMs > 1 ? 5 : 4))
  if (baseMs > 0 && random.chance(1, 8)) return '1'
  return String((baseMs + random.between(1e5, 2e9) * 1000) / unitMs)
}

function argumentOf(random: SeededRandom, word: string, command: DataCommand, tag: string): string {
  if (/^(?:key\d?|newkey|source|destination)$/.test(word)) {
    // Most keys have the type that the command needs.
    const kind =
      command.group !== 'generic' && random.chance(7, 8) ? command.group : random.pick(['string', 'hash', 'set'])
    return `{${command.acrossSlots === undefined ? tag : random.pick(['a', 'b'])}}${kind}${random.below(3)}`
  }
  if (/seconds$/.test(word))
    return timeOf(random, word.includes('milli') ? 1 : 1000, word.startsWith('unix') ? 5e12 : 0)
  if (/^[A-Z]/.test(word)) return random.chance(1, 2) ? word : word.toLowerCase()
  if (word === 'pattern') return random.pick(patterns)
  if (word === 'cursor') return random.pick(['0', '0', '0', '0', 'a'])
  if (word === 'numkeys') return random.pick(['1', '1', '2', '2', '3', '0', 'a'])
  if (word === 'value') return random.pick([...texts, ...binaryTexts, ...extremes])
  if (word === 'field' || word === 'member') return random.pick([...texts, ...binaryTexts])
  if (command.name.endsWith('float'))
    return random.pick(['1', '-0.25', '.5', '3.', '1e2', '5E-1', '+2', 'inf', 'nan', '', '1 '])
  if (random.chance(1, 10)) return random.pick(notIntegers)
  return /crement|start|end/.test(word) && random.chance(1, 6) ? random.pick(extremes) : String(random.between(-3, 6))
}

/** Returns the words of one form of a syntax. An optional part may repeat, and so contradict itself. */
function wordsOf(random: SeededRandom, syntax: string): string[] {
  let form = syntax.replaceAll(' ...', '')
  while (form.includes('[')) {
    form = form.replace(/\[([^[\]]*)\]/g, (_, part: string) =>
      Array.from({ length: random.pick([0, 0, 0, 1, 1, 1, 2]) }, () => random.pick(part.split(' | '))).join(' '),
    )
  }
  return form.split(' ').filter((word) => word !== '')
}

export function randomArgs(random: SeededRandom, command: DataCommand): string[] {
  const tag = random.pick(['a', 'b'])
  const args = wordsOf(random, command.syntax).map((word) => argumentOf(random, word, command, tag))
  const mistake = random.below(25)
  if (mistake === 0) args.pop()
  else if (mistake === 1) args.push(`{${tag}}surplus`)
  return [random.chance(1, 2) ? command.name : command.name.toUpperCase(), ...args]
}
