/** The format of command sequences, and what they do within a step. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RedisLimits } from '../../../src/config.ts'
import { textOf, toBytes } from '../../../src/model/redis/binary-text.ts'
import { encodeCommandSequence, runCommandSequence } from '../../../src/model/redis/command-sequence.ts'
import { dataCommands } from '../../../src/model/redis/data-commands.ts'
import { stampOfBallot } from '../../../src/model/versions/ballot.ts'
import { setContentType } from '../../../src/model/versions/collection-format.ts'
import { bareMutation, versionOf } from '../../../src/model/versions/mutation.ts'
import { encodeKeyMetadata } from '../../../src/model/versions/strong/key-metadata.ts'
import { decodeResponse, type StepRequest } from '../../../src/model/versions/strong/request-codec.ts'
import { runStep, type StepOutput } from '../../../src/model/versions/strong/step.ts'
import { emptyVersionSet, type VersionSet } from '../../../src/model/versions/version-set.ts'
import { fc } from '../../support/property.ts'
import { nowMs, writerOf } from '../versions/strong/requests.ts'
import { storedSetOf } from './database.ts'

function sequenceOf(...lines: string[]): Uint8Array {
  const calls = lines.map((line) => line.split(' ')).map((args) => ({ command: dataCommands.get(args[0]!)!, args }))
  return encodeCommandSequence({ version: 2, seed: 5, valueBytesMax: 16, mayStop: false, isHeavy: false, calls })
}

/** Returns a request that declares these keys of one character each. */
function requestOf(keys: string, ...lines: string[]): StepRequest {
  const mutationAt = (at: number) =>
    at < keys.length - 1 ? bareMutation('check') : bareMutation('commandSequence', sequenceOf(...lines))
  return {
    writer: undefined,
    operations: [...keys].map((key, at) => ({ key: toBytes(key), mutation: mutationAt(at) })),
  }
}

function step(request: StepRequest, set: VersionSet = emptyVersionSet): StepOutput & { readonly said: string } {
  let id = 0
  const nextETag = () => ({ term: 1, sequence: ++id })
  const input = {
    term: 1,
    nowMs,
    bytesMax: 1 << 20,
    closedMs: 0,
    nextETag,
    setOf: () => set,
    commandSequence: runCommandSequence,
  }
  const output = runStep(input, [request])
  const response = decodeResponse(output.responses[0]!)!
  const said =
    'code' in response ? response.code : textOf(response.at(-1)!.returned!.value).replace(/.\0\0\0|\r\n/gs, ' ')
  return { ...output, said: said.trim().replace(/ +/g, ' ') }
}

const valuesIn = ({ writes }: StepOutput): string[] =>
  writes.map(({ key, content }) => `${textOf(key)}=${textOf(content!.value)}`)

test('CommandSequence: has a fixed format', () => {
  const commandSequence = sequenceOf('set k v')
  assert.equal(
    Buffer.from(commandSequence).toString('hex'),
    '02000500000010000000' + '03000000' + '03000000736574010000006b0100000076',
  )
  assert.equal(textOf(runCommandSequence(commandSequence, nowMs, () => undefined)!.output), '\x05\0\0\0+OK\r\n')
})

test('CommandSequence: damaged bytes never throw', () => {
  fc.assert(
    fc.property(fc.nat(), fc.nat(255), fc.nat(), (at, byte, end) => {
      const commandSequence = sequenceOf('set k 1', 'incrby k 5', 'get k')
      commandSequence[at % commandSequence.length] = byte
      const result = runCommandSequence(
        commandSequence.subarray(0, end % (2 * commandSequence.length)),
        nowMs,
        () => undefined,
      )
      assert.ok(result === undefined || result.changes.size <= 2)
    }),
  )
})

test('CommandSequence: writes its keys together, and a failed command changes nothing', () => {
  const output = step(requestOf('ab', 'set a 1', 'incr b', `mset a 2 b ${'x'.repeat(17)}`, 'incr a'))
  assert.match(output.said, /^\+OK :1 -ERR the value would have 17 bytes.* :2$/)
  assert.deepEqual(valuesIn(output), ['a=2', 'b=1'])
  assert.equal(output.isAtomic, true)
})

test('CommandSequence: cannot use a key that its request lacks', () => {
  const output = step(requestOf('a', 'set a 1', 'set b 1'))
  assert.equal(output.said, 'UNPROCESSABLE')
  assert.deepEqual(output.writes, [])
})

test('CommandSequence: a repeat gets the first output, and counts once', () => {
  const request = { ...requestOf('a', 'incr a'), writer: writerOf() }
  const { content, metadata } = step(request).writes[0]!
  const [dot, lastBlindStamp] = [{ actor: 0, counter: 1 }, stampOfBallot(1, 9)]
  const set = {
    versions: [versionOf(content, dot, lastBlindStamp, true)],
    vector: [dot],
    lastBlindStamp,
    dedupIds: [],
    metadata: encodeKeyMetadata(metadata),
  }
  assert.deepEqual([step(request, set).said, step(request, set).writes], [':1', []])
  assert.equal(step({ ...request, writer: writerOf({ sequence: 2 }) }, set).said, ':2')
})

test('CommandSequence: after much work, a step leaves the other requests to the next', () => {
  const content = {
    value: storedSetOf(['m'.repeat(RedisLimits.lightWorkUnitsMax / 4)]),
    contentType: setContentType,
    expiresAtMs: 0,
  }
  const lastBlindStamp = stampOfBallot(1, 1)
  const set = {
    ...emptyVersionSet,
    versions: [versionOf(content, { actor: 0, counter: 1 }, lastBlindStamp, true)],
    lastBlindStamp,
  }
  const input = {
    term: 1,
    nowMs,
    bytesMax: 1 << 30,
    closedMs: 0,
    nextETag: () => ({ term: 1, sequence: 1 }),
    setOf: () => set,
  }
  const requests = Array(5).fill(requestOf('a', 'sintercard 1 a'))
  assert.equal(runStep({ ...input, commandSequence: runCommandSequence }, requests).responses.length, 2)
})
