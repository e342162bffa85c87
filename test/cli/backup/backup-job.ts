import { randomBytes } from 'node:crypto'
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { succeed, sunwise } from '../run-command.ts'
import { startMember } from './fake-member.ts'

/** Returns a member whose full backup is much larger than an empty increment, with a directory for its backups. */
export async function startJob(t: TestContext, directory = temporaryDirectory(t)) {
  const member = await startMember(0)
  const change = (keys: number): void => {
    for (let index = 0; index < keys; index++)
      member.values.set(`k${index}`, [{ value: randomBytes(1000), contentType: 'a/b', etag: '1' }])
  }
  change(50)
  const lineOf = (flags: string): string => `backup create ${directory} ${flags}`.trim()
  return Object.assign(member, {
    directory,
    change,
    create: async (flags = '') => (await succeed(lineOf(flags), '', member.env)).errors,
    tryCreate: (flags: string) => sunwise(lineOf(flags), '', member.env),
    numbers: () => readdirSync(directory).map((name) => Number(name.slice('backup-'.length))),
    fileOf: (number: number) => join(directory, `backup-${String(number).padStart(6, '0')}`, 'backup.sunwise'),
  })
}
