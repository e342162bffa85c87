import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { open } from 'lmdb'
import { AssertionError } from '../../src/base/assert.ts'
import { SunwiseError } from '../../src/base/errors.ts'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import type { CatalogEdit } from '../../src/env.ts'
import { catalogCommitsPendingMax, HostCatalog } from '../../src/os/catalog.ts'
import { checkCatalogFile } from '../../src/os/catalog-file.ts'
import { catalogSuite } from '../conformance/catalog-suite.ts'
import { toBytes } from '../support/bytes.ts'
import { lacksFile, lacksWrapper, withTmpfs } from '../support/facilities.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { TestProcess } from '../support/test-process.ts'
import { scale } from '../tier.ts'

const put = (key: string, value: string): CatalogEdit => ({ op: 'put', key, value: toBytes(value) })

function commit(catalog: HostCatalog, edits: readonly CatalogEdit[]): Promise<SunwiseError | undefined> {
  return new Promise((resolve) => catalog.commit(edits, resolve))
}

const isCorrupt = (pattern: RegExp) => (error: unknown) => {
  assert.ok(error instanceof SunwiseError, String(error))
  assert.equal(error.code, 'CATALOG_CORRUPT')
  assert.match(error.message, pattern)
  return true
}

catalogSuite('HostCatalog', async (t) => {
  const directory = temporaryDirectory(t)
  const path = join(directory, 'catalog')
  const catalog = await HostCatalog.open(path)
  t.after(() => catalog.close())
  return {
    catalog,
    restart: async () => {
      // Opens a copy of the current files, as another process would find them.
      const copy = join(directory, 'copy')
      cpSync(path, copy, { recursive: true })
      const other = await HostCatalog.open(copy)
      t.after(() => other.close())
      return other
    },
  }
})

/** Creates and closes a catalog with some rows. Its file has branch, overflow and free pages. */
async function filledDirectory(t: TestContext): Promise<string> {
  const path = join(temporaryDirectory(t), 'catalog')
  const catalog = await HostCatalog.open(path)
  for (let round = 0; round < 3; round++) {
    const rows = Array.from({ length: 100 }, (_, index) => put(`row/${index}`, `${round}`.repeat(40 + round)))
    assert.equal(await commit(catalog, [...rows, put(`large/${round}`, 'l'.repeat(5_000))]), undefined)
  }
  await catalog.close()
  return path
}

test('HostCatalog: the format on disk (golden)', async (t) => {
  const path = join(temporaryDirectory(t), 'catalog')
  const catalog = await HostCatalog.open(path)
  await commit(catalog, [put('a', 'value')])
  await catalog.close()
  const database = open<Buffer, string>({
    path,
    encoding: 'binary',
    mapSize: 1 << 26,
    overlappingSync: false,
    noSubdir: false,
  })
  const rows = [...database.getRange({})].map(({ key, value }) => [key, value.toString('hex')])
  await database.close()
  assert.deepEqual(rows, [
    ['#format', '1e70fb9031'],
    ['a', '0637f86b76616c7565'],
  ])
})

test('HostCatalog.open() names both versions if the format differs', async (t) => {
  const path = await filledDirectory(t)
  const database = open<Buffer, string>({
    path,
    encoding: 'binary',
    mapSize: 1 << 26,
    overlappingSync: false,
    noSubdir: false,
  })
  await database.put('#format', Buffer.from('172b7ac63737', 'hex'))
  await database.close()
  await assert.rejects(HostCatalog.open(path), {
    code: 'DIRECTORY_UNUSABLE',
    message: /format 77, .* only format 1\. Use the release that wrote it/,
  })
})

test('HostCatalog.open() refuses an LMDB file that is not a catalog', async (t) => {
  const path = join(temporaryDirectory(t), 'catalog')
  const database = open<Buffer, string>({
    path,
    encoding: 'binary',
    mapSize: 1 << 26,
    overlappingSync: false,
    noSubdir: false,
  })
  await database.put('a', Buffer.from('1'))
  await database.close()
  await assert.rejects(HostCatalog.open(path), isCorrupt(/no format row/))
})

test('HostCatalog: a corrupt row is CATALOG_CORRUPT, never a wrong value', async (t) => {
  const path = await filledDirectory(t)
  const file = join(path, 'data.mdb')
  const bytes = readFileSync(file)
  for (let at = bytes.indexOf('2'.repeat(42)); at !== -1; at = bytes.indexOf('2'.repeat(42), at + 42))
    bytes[at + 7]! ^= 4
  writeFileSync(file, bytes)
  const catalog = await HostCatalog.open(path)
  t.after(() => catalog.close())
  assert.throws(() => catalog.get('row/5'), isCorrupt(/row "row\/5"/))
  assert.throws(() => catalog.scan('row/'), isCorrupt(/row "row\//))
  assert.equal(catalog.get('large/1')?.length, 5_000)
})

test('HostCatalog.open() reports CATALOG_CORRUPT if the file is missing, truncated or damaged (slow)', async (t) => {
  const path = await filledDirectory(t)
  const file = join(path, 'data.mdb')
  const whole = readFileSync(file)
  // LMDB uses the page size of the system, which is 16 KiB on Apple's processors.
  const pageBytes = whole.readUInt32LE(48)
  const edit = (change: (bytes: Buffer) => void): void => {
    const bytes = Buffer.from(whole)
    change(bytes)
    writeFileSync(file, bytes)
  }
  const cases: [string, () => void, RegExp][] = [
    ['empty', () => truncateSync(file, 0), /ends at byte 0/],
    ['one page', () => truncateSync(file, pageBytes), new RegExp(`ends at byte ${pageBytes}`)],
    ['only the meta pages', () => truncateSync(file, 2 * pageBytes), /beyond its end/],
    ['zeros', () => writeFileSync(file, new Uint8Array(whole.length)), /no meta page at byte 0/],
    ['text', () => writeFileSync(file, 'x'.repeat(20_000)), /no meta page at byte 0/],
    ['zeros behind the meta pages', () => edit((bytes) => bytes.fill(0, 2 * pageBytes)), /has an invalid header/],
    [
      'a newest state that looks old',
      () => edit((bytes) => bytes.writeUInt8(bytes[152]! - 2, 152)),
      /transaction numbers/,
    ],
    ['a state from the future', () => edit((bytes) => bytes.writeUInt8(bytes[152]! + 4, 152)), /transaction numbers/],
    [
      'a last page before others',
      () => edit((bytes) => bytes.writeUInt16LE(3, 144)),
      /last page number, 3, is invalid/,
    ],
    ['a last page far away', () => edit((bytes) => bytes.writeUInt32LE(1, 148)), /last page number, \d+, is invalid/],
    ['trees of another kind', () => edit((bytes) => bytes.writeUInt16LE(4, 100)), /flags 4 instead of 0/],
    ['another count of rows', () => edit((bytes) => bytes.writeUInt16LE(7, 128)), /entries instead of 7/],
    ['a tree that is too deep', () => edit((bytes) => bytes.writeUInt16LE(99, 102)), /99 levels deep/],
    ['another version of LMDB', () => edit((bytes) => bytes.writeUInt8(1, 28)), /LMDB format is 1/],
    ['another page size', () => edit((bytes) => bytes.writeUInt32LE(4097, 48)), /page size is 4097/],
    [
      'rows out of order',
      () =>
        edit((bytes) => {
          const page = bytes.indexOf('2'.repeat(42)) & -pageBytes
          bytes.copy(bytes, page + 24, page + 26, page + 28)
        }),
      /keys out of order/,
    ],
  ]
  assert.ok(whole[152]! > whole[pageBytes + 152]!, 'The first meta page is the newest here')
  for (const [what, damage, pattern] of cases) {
    writeFileSync(file, whole)
    damage()
    await assert.rejects(HostCatalog.open(path), isCorrupt(pattern), what)
  }
  rmSync(file)
  await assert.rejects(HostCatalog.open(path), isCorrupt(/it is missing; restore a backup/))
  mkdirSync(file)
  await assert.rejects(HostCatalog.open(path), { code: 'DISK_FAILED' })
})

test('checkCatalogFile() fails only with a coded error on randomly damaged files (nightly)', async (t) => {
  const path = await filledDirectory(t)
  const file = join(path, 'data.mdb')
  const whole = readFileSync(file)
  const used = whole.subarray(0, whole.lastIndexOf('2222') + 4096)
  const random = new SeededRandom('catalog damage')
  let refused = 0
  for (let round = 0; round < 300 * scale; round++) {
    const bytes = Buffer.from(whole)
    // Flips a bit, writes noise, zeroes a page, or copies a page over another one.
    const at = random.below(used.length)
    const page = at & ~4095
    const kind = random.below(4)
    if (kind === 0) bytes[at]! ^= 1 << random.below(8)
    else if (kind === 1) random.fill(bytes.subarray(at, at + random.between(1, 600)))
    else if (kind === 2) bytes.fill(0, page, page + 4096)
    else bytes.copy(bytes, random.below(used.length >> 12) << 12, page, page + 4096)
    writeFileSync(file, bytes)
    try {
      checkCatalogFile(path)
    } catch (error) {
      // Only the coded error is allowed: no number in the file may lead outside of it.
      isCorrupt(/data\.mdb/)(error)
      refused++
    }
  }
  assert.ok(refused > 20 * scale, `${refused} refused`)
})

test('checkCatalogFile(): LMDB can read every damaged file that passes the check (nightly)', {
  timeout: 300_000,
}, async (t) => {
  const path = await filledDirectory(t)
  const parent = join(path, '..')
  // Runs in a separate process, because LMDB dies of a signal if the check misses damage.
  const script = `
    import { readFileSync, writeFileSync, mkdirSync, rmSync } from 'node:fs'
    const { HostCatalog } = await import(${JSON.stringify(join(import.meta.dirname, '../../src/os/catalog.ts'))})
    const { SeededRandom } = await import(${JSON.stringify(join(import.meta.dirname, '../../src/base/seeded-random.ts'))})
    const whole = readFileSync(${JSON.stringify(join(path, 'data.mdb'))})
    const used = whole.lastIndexOf('2222') + 4096
    const random = new SeededRandom('catalog damage read')
    const seen = { refused: 0, corrupt: 0, fine: 0, wrong: 0 }
    for (let round = 0; round < ${150 * scale}; round++) {
      const path = ${JSON.stringify(parent)} + '/damaged' + round
      const bytes = Buffer.from(whole)
      const at = random.below(used >> 12) * 4096 + random.below(random.pick([64, 4096]))
      if (random.chance(1, 2)) bytes[at] ^= 1 << random.below(8)
      else random.fill(bytes.subarray(at, at + random.between(1, 64)))
      mkdirSync(path)
      writeFileSync(path + '/data.mdb', bytes)
      let catalog
      try {
        catalog = await HostCatalog.open(path)
        const rows = catalog.scan('')
        if (rows.length !== 103 || rows.some(([key, value]) => key.startsWith('row/') && Buffer.from(value).toString() !== '2'.repeat(42))) seen.wrong++
        else seen.fine++
      } catch (error) {
        if (error.code !== 'CATALOG_CORRUPT') throw error
        if (catalog === undefined) seen.refused++
        else seen.corrupt++
      }
      await catalog?.close()
      rmSync(path, { recursive: true })
    }
    console.log(JSON.stringify(seen))`
  const { stdout, stderr, signal } = spawnSync(process.execPath, ['--input-type=module', '-e', script], {
    encoding: 'utf8',
  })
  assert.equal(signal, null, stderr)
  const seen = JSON.parse(stdout.trim().split('\n').at(-1)!) as Record<string, number>
  assert.equal(seen['wrong'], 0, stdout)
  assert.ok(seen['fine']! > 0 && seen['refused']! > 0, stdout)
})

test('HostCatalog.open() restarts an interrupted creation and leaves no temporary files', async (t) => {
  const directory = temporaryDirectory(t)
  const path = join(directory, 'catalog')
  mkdirSync(`${path}.new`)
  writeFileSync(join(`${path}.new`, 'data.mdb'), 'half of a catalog')
  const catalog = await HostCatalog.open(path)
  assert.deepEqual(catalog.scan(''), [])
  await catalog.close()
  assert.deepEqual(readdirSync(directory), ['catalog'])
  assert.equal(statSync(path).mode & 0o077, 0)
})

test('HostCatalog.open() reports DISK_FAILED if it cannot create the directory', async (t) => {
  await assert.rejects(HostCatalog.open(join(temporaryDirectory(t), 'missing', 'catalog')), { code: 'DISK_FAILED' })
})

test('HostCatalog.close() waits for pending commits, and later calls fail', async (t) => {
  const path = join(temporaryDirectory(t), 'catalog')
  const catalog = await HostCatalog.open(path)
  const under = commit(catalog, [put('a', '1')])
  const closing = catalog.close()
  assert.equal((await commit(catalog, [put('b', '1')]))?.code, 'CLOSED')
  assert.equal(await under, undefined)
  await closing
  await catalog.close()
  assert.throws(() => catalog.get('a'), AssertionError)
  assert.throws(() => catalog.scan(''), AssertionError)
  const again = await HostCatalog.open(path)
  assert.deepEqual(
    again.scan('').map(([key]) => key),
    ['a'],
  )
  await again.close()
})

test('HostCatalog refuses commits beyond its queue limit without applying them (slow)', async (t) => {
  const catalog = await HostCatalog.open(join(temporaryDirectory(t), 'catalog'))
  const results = await Promise.all(
    Array.from({ length: catalogCommitsPendingMax + 10 }, (_, index) => commit(catalog, [put(`row${index}`, 'x')])),
  )
  const refused = results.filter((error) => error !== undefined)
  assert.ok(refused.length >= 9)
  for (const error of refused) assert.deepEqual([error.code, error.outcome], ['OVERLOADED', 'none'])
  assert.equal(catalog.scan('').length, results.length - refused.length)
  await catalog.close()
})

test('HostCatalog preallocates space for a commit so that LMDB never hits a full disk (slow)', async (t) => {
  const path = join(temporaryDirectory(t), 'catalog')
  const catalog = await HostCatalog.open(path)
  const file = join(path, 'data.mdb')
  for (let round = 0; round < 30; round++) {
    const before = statSync(file).size
    await commit(
      catalog,
      Array.from({ length: 20 }, (_, index) => put(`row/${round}/${index}`, 'x'.repeat(20_000))),
    )
    const { pageSize, lastPageNumber } = open<Buffer, string>({ path, noSubdir: false }).getStats() as {
      pageSize: number
      lastPageNumber: number
    }
    const after = statSync(file).size
    assert.ok(after >= before && after > (lastPageNumber + 1) * pageSize)
    assert.equal(after % pageSize, 0)
  }
  await catalog.close()
})

test('HostCatalog: a killed process leaves an intact file with every acknowledged commit (slow)', {
  timeout: 300_000,
}, async (t) => {
  const path = join(temporaryDirectory(t), 'catalog')
  const random = new SeededRandom('catalog kills')
  const script = `
    const { HostCatalog } = await import(${JSON.stringify(join(import.meta.dirname, '../../src/os/catalog.ts'))})
    const catalog = await HostCatalog.open(${JSON.stringify(path)})
    const first = catalog.scan('r').length
    for (let round = first; ; round++) {
      const value = new Uint8Array((round % 7) * 900).fill(round)
      const edits = [{ op: 'put', key: 'last', value: Buffer.from(String(round)) }, { op: 'put', key: 'r' + round, value }]
      await new Promise((resolve) => catalog.commit(edits, resolve))
      console.log(round)
    }`
  let acknowledged = -1
  for (let kill = 0; kill < 5 * scale; kill++) {
    await using child = new TestProcess([process.execPath, '--input-type=module', '-e', script])
    const rounds = acknowledged + random.between(1, 60)
    for (let line = await child.nextLine(); line !== undefined; line = await child.nextLine()) {
      acknowledged = Number(line)
      if (acknowledged >= rounds) child.signal('SIGKILL')
    }
    assert.equal((await child.end()).signal, 'SIGKILL', child.stderr)
    checkCatalogFile(path)
  }
  const catalog = await HostCatalog.open(path)
  t.after(() => catalog.close())
  const rows = catalog.scan('r')
  assert.ok(
    rows.length === acknowledged + 1 || rows.length === acknowledged + 2,
    `${rows.length} rows, ${acknowledged}`,
  )
  assert.equal(Buffer.from(catalog.get('last')!).toString(), String(rows.length - 1))
})

/** Runs a script in a separate process behind `command`. Skips the test if `command` is not permitted here. */
function runBehind(t: TestContext, command: readonly string[], script: string): string[] | undefined {
  const reason = lacksWrapper(command)
  if (reason) {
    t.skip(reason)
    return undefined
  }
  const imports = `
    import { rmSync, statfsSync, writeFileSync } from 'node:fs'
    const { HostCatalog } = await import(${JSON.stringify(join(import.meta.dirname, '../../src/os/catalog.ts'))})
    process.on('unhandledRejection', (error) => console.log('unhandled', error.message))
    const commit = (catalog, round) => new Promise((resolve) => {
      const value = new Uint8Array(400_000).fill(round)
      const edits = [{ op: 'put', key: 'k', value }, { op: 'put', key: 'r' + round, value }]
      catalog.commit(edits, (error) => resolve(error?.code ?? 'done'))
    })
    const rowsOf = (catalog) => catalog.scan('').map(([key, value]) => key + ':' + value[0]).join(' ')`
  const args = [...command.slice(1), process.execPath, '--input-type=module', '-e', imports + script]
  const { stdout, stderr, signal, status } = spawnSync(command[0]!, args, { encoding: 'utf8', timeout: 240_000 })
  assert.deepEqual([signal, status], [null, 0], `${stdout}\n${stderr}`)
  return stdout.trim().split('\n')
}

test('HostCatalog: a full disk fails commits with DISK_FULL, and they resume once there is space (slow)', {
  timeout: 300_000,
}, (t) => {
  const directory = temporaryDirectory(t)
  const mount = withTmpfs(directory, 'size=8m')
  const lines = runBehind(
    t,
    mount,
    `
    const catalog = await HostCatalog.open(${JSON.stringify(join(directory, 'catalog'))})
    console.log(await commit(catalog, 0))
    const { bavail, bsize } = statfsSync(${JSON.stringify(directory)})
    writeFileSync(${JSON.stringify(join(directory, 'filler'))}, new Uint8Array(bavail * bsize - 100_000))
    let last = 0
    let response = 'done'
    while (response === 'done') if ((response = await commit(catalog, last + 1)) === 'done') last++
    const rows = Array.from({ length: last + 1 }, (_, round) => ' r' + round + ':' + round).join('')
    console.log(response, await commit(catalog, 9), rowsOf(catalog) === 'k:' + last + rows)
    const small = new Set()
    for (let round = 0; round < 300; round++) {
      const edits = [{ op: round % 3 === 2 ? 'delete' : 'put', key: 'small' + (round % 2), value: new Uint8Array(round) }]
      small.add(await new Promise((resolve) => catalog.commit(edits, (error) => resolve(error?.code ?? 'done'))))
    }
    await new Promise((resolve) => catalog.commit(['small0', 'small1'].map((key) => ({ op: 'delete', key })), resolve))
    console.log([...small].join())
    rmSync(${JSON.stringify(join(directory, 'filler'))})
    console.log(await commit(catalog, 9), rowsOf(catalog) === 'k:9' + rows + ' r9:9')
    await catalog.close()
    const again = await HostCatalog.open(${JSON.stringify(join(directory, 'catalog'))})
    console.log(rowsOf(again) === 'k:9' + rows + ' r9:9')
    await again.close()`,
  )
  if (lines === undefined) return
  assert.deepEqual(lines, ['done', 'DISK_FULL DISK_FULL true', 'done', 'done true', 'true'])
})

test('HostCatalog: after an LMDB error all commits fail, and a restart finds only whole commits (slow)', {
  timeout: 300_000,
  // strace finds the file of a descriptor there.
  skip: lacksFile('/proc/self/fd'),
}, async (t) => {
  const path = join(temporaryDirectory(t), 'catalog')
  await (await HostCatalog.open(path)).close()
  const fault = ['strace', '-qq', '-f', '-o', '/dev/null', '-e', 'inject=fdatasync:error=EIO:when=2+']
  const lines = runBehind(
    t,
    [...fault, '-e', 'trace=fdatasync', '-P', join(path, 'data.mdb')],
    `
    const catalog = await HostCatalog.open(${JSON.stringify(path)})
    for (let round = 0; round < 12; round++) console.log(await commit(catalog, round))
    await catalog.close()`,
  )
  if (lines === undefined) return
  const acknowledged = lines.indexOf('DISK_FAILED')
  assert.ok(acknowledged > 0, lines.join())
  assert.deepEqual(
    lines,
    lines.map((_, index) => (index < acknowledged ? 'done' : 'DISK_FAILED')),
  )
  const catalog = await HostCatalog.open(path)
  const rows = catalog.scan('r')
  assert.ok(rows.length === acknowledged || rows.length === acknowledged + 1)
  assert.equal(catalog.get('k')![0], rows.length - 1)
  await catalog.close()
})
