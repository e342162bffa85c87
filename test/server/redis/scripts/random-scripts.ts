/** Draws scripts that call Lua's library with small, large and negative numbers. */
import type { SeededRandom } from '../../../../src/base/seeded-random.ts'

/** For a number beyond 64 bits, the results of Redis depend on the processor. Sunwise has those of x86-64. */
const beyond = process.arch === 'x64' ? ['2^63', '2^64-2048', '2^64', '-2^64', '1e30', '1/0', '-1/0', '0/0'] : []
const edges = ['0', '-0.5', '2^31-1', '2^31', '-2^31', '-2^31-1', '2^32', '2^53+2', '-2^53-2', '-2^63', ...beyond]

function numberOf(random: SeededRandom): string {
  if (random.chance(1, 4)) return `(${random.pick(edges)})`
  const whole = ((BigInt(random.u32()) << 32n) | BigInt(random.u32())) >> BigInt(random.between(2, 63))
  const text = `${random.pick(['', '', '-'])}${whole}${random.pick(['', '', '', '.75'])}`
  return random.chance(1, 8) ? `'${text}'` : `(${text})`
}

/** Its low 32 bits are a small number, so that no call takes long. */
const indexOf = (random: SeededRandom): string =>
  `${random.pick(['0', '0', '2^32', '-2^32', '2^40', '2^52', ...beyond.slice(-4)])}+${random.between(-2, 5)}`

const several = (random: SeededRandom, most: number, draw: () => string): string[] =>
  Array.from({ length: random.between(1, most) }, draw)

const literalOf = (bytes: Iterable<number>): string => `'${[...bytes].map((byte) => `\\${byte}`).join('')}'`

function formatCall(random: SeededRandom): string {
  const conversions = several(random, 3, () => {
    const letter = random.pick([...'dddiuuxxXocsqfeEgG', random.chance(1, 4) ? 'y' : 'd'])
    // With `#`, the `%g` of GNU's C library drops digits after it has rounded up.
    const allowed = /g/i.test(letter) ? '-+ 0' : '-+ #0'
    const flags = Array.from({ length: random.pick([0, 0, 1, 1, 2, 3, 5, 6]) }, () => random.pick([...allowed]))
    const width = random.pick(['', '', '1', '12', '25', '99'])
    const precision = random.pick(['', '', '', '.', '.0', '.3', '.21', '.99'])
    return `%${flags.join('')}${width}${precision}${letter}${random.pick(['', '|', '%%', '%%d', '\\0'])}`
  })
  const args = conversions.map(() => (random.chance(1, 40) ? random.pick(['nil', "'x'", '{}']) : numberOf(random)))
  const template = `'${conversions.join('')}'`
  return random.chance(1, 2) ? `string.format(${template}, ${args})` : `(${template}):format(${args})`
}

function tonumberCall(random: SeededRandom): string {
  const base = random.pick([2, 8, 10, 16, 16, 36, random.between(2, 36)])
  const digits = several(random, base === 2 ? 70 : 24, () => random.below(base).toString(base)).join('')
  const start = random.pick(['', '', '', '-', '+', ' ', '0x', '-0X'])
  return `tonumber('${start}${random.chance(1, 20) ? '' : digits}${random.pick(['', '', '', ' ', '.', '\\0z'])}', ${base})`
}

function structCall(random: SeededRandom): string {
  const options = several(random, 5, () => {
    if (random.chance(1, 3)) return `${random.pick(['i', 'I'])}${random.pick([1, 3, 4, 5, 6, 7, 8, 8, 9, 16])}`
    return random.pick('> > < ! !4 b B h H i I l L T x f d s c c3'.split(' '))
  })
  // `c0` takes its length from the field before it.
  if (random.chance(1, 4)) options.push(random.pick(['b', 'i5', 'l', 'c3']), 'c0')
  const format = `'${options.join(random.pick(['', ' ']))}'`
  const args = options
    .filter((option) => !/^[<>!x]/.test(option))
    .map((option) => (/^[cs]/.test(option) ? random.pick(["'abcd'", "'002'", '1234']) : numberOf(random)))
  const pack = `struct.pack(${[format, ...args]})`
  const data = literalOf(Array.from({ length: 48 }, () => random.pick([0, 0, 0, 1, 2, 128, 255])))
  const unpackings = [`struct.unpack(${format}, ${pack})`, `struct.unpack(${format}, ${data}, ${random.between(1, 9)})`]
  return random.pick([pack, pack, `struct.size(${format})`, ...unpackings, ...unpackings])
}

function packable(random: SeededRandom, depth: number): string {
  const kind = random.below(depth > 0 ? 6 : 4)
  // The sign of NaN can differ.
  if (kind < 3) return numberOf(random).replace('0/0', '0')
  if (kind === 3) return random.pick(['true', "'\\207\\128'", `('\\207'):rep(${random.pick([31, 32, 300])})`])
  if (kind === 4) return `{${several(random, 17, () => packable(random, depth - 1))}}`
  return `{[${random.pick(["'a'", '2^31', '1799136000123', '-2^40', '1e30'])}] = ${packable(random, depth - 1)}}`
}

function msgpackCall(random: SeededRandom): string {
  const pack = `cmsgpack.pack(${several(random, 3, () => packable(random, 2))})`
  const unsigned = literalOf([0xcf, random.below(256), 1, 2, 3, 4, 5, 6, 7])
  const data = `${unsigned} .. ${pack} .. ${unsigned}`
  return random.pick([
    pack,
    `cmsgpack.pack(cmsgpack.unpack(${data}))`,
    `cmsgpack.pack(cmsgpack.unpack_one(${data}, ${random.pick([0, 9])}))`,
    `cmsgpack.pack(cmsgpack.unpack_limit(${data}, ${random.pick(['0', '2', '2^32'])}, ${random.pick([0, 9])}))`,
  ])
}

/** `#` stands for an index, and `@` for any number. */
const otherCalls = `
('abcde'):sub(#, #)
('abcde'):sub(@, @)
('abcde'):byte(@, @)
('abcde'):find('c', @)
('abcde'):match('.', @)
('aaaaa'):gsub('a', 'b', #)
('ab'):rep(#)
string.char(#, #)
select(#, 'a', 'b', 'c')
unpack({1, 2, 3}, #, #)
table.concat({1, 2, 3}, ',', #, #)
table.remove({1, 2, 3}, #)
(function(t) table.insert(t, #, 9) return t[1], t[2], t[3] end)({1, 2})
(function(t) return t[2^31 - 1], t[2^31], t[-2^31], t[1], table.maxn(t) end)({[@] = 1, [@] = 2})
math.ldexp(1, #), math.floor(@), math.fmod(@, 1000), @ % 7, math.modf(@)
math.randomseed(@), math.random(), math.random(1000), math.random(-5, 2^30)
math.randomseed(1), math.random(@, @)
bit.tobit(@), bit.band(@, @), bit.lshift(@, #), bit.arshift(@, #), bit.tohex(@)
cjson.encode({@, {[1799136000123] = @}}), cjson.decode(tostring(@))
tostring(@), @ .. '', redis.sha1hex(@)`
  .trim()
  .split('\n')

const otherCall = (random: SeededRandom): string =>
  random.pick(otherCalls).replace(/[#@]/g, (mark) => (mark === '#' ? indexOf(random) : numberOf(random)))

/** The script returns the results or the error of its call. Numbers keep all their digits. */
export function randomScript(random: SeededRandom): string {
  const draw = random.pick([formatCall, formatCall, tonumberCall, structCall, msgpackCall, otherCall, otherCall])
  return [
    "local function shown(...) local all = {...} for i = 1, select('#', ...) do local value = all[i]",
    "all[i] = value ~= value and 'nan' or type(value) == 'number' and {value, ('%.17g'):format(value)} or tostring(value)",
    'end return all end return shown(pcall(function()',
    `return ${draw(random)}`,
    'end))',
  ].join('\n')
}
