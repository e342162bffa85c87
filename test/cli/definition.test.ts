import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Command } from 'commander'
import { commandAdders } from '../../src/cli/add-command.ts'
import { type CommandContext, levelOption, ttlOption } from '../../src/cli/command-context.ts'
import type { CommandName, CommandOptions } from '../../src/cli/commands.ts'
import { FakeTerminal } from './fake-terminal.ts'

/** Returns the context that the function of a command receives for these words. */
async function contextOf<Name extends CommandName>(name: Name, ...words: string[]): Promise<CommandContext<Name>> {
  const contexts: CommandContext<Name>[] = []
  const { addWith } = commandAdders(new FakeTerminal(), () => {})
  const command = addWith(new Command().exitOverride(), name, async (context) => void contexts.push(context))
  await command.parseAsync(words, { from: 'user' })
  return contexts[0]!
}

test('Each kind of flag arrives under the name and with the value that its type says', async () => {
  const put = await contextOf('put', 'k', '-f', 'value.txt', '--if-none-match', '--key64')
  const ofPut: Partial<CommandOptions['put']> = { file: 'value.txt', ifNoneMatch: true, key64: true }
  assert.deepEqual(put.options, ofPut)
  const edit = await contextOf('edit', 'k', '--increment', 'a', '--increment', 'b=2')
  assert.deepEqual(edit.options, { increment: ['a', 'b=2'] } satisfies Partial<CommandOptions['edit']>)
  const bucket = await contextOf('bucketCreate', 'shop', '--no-non-atomic-multi')
  assert.deepEqual(bucket.options, { nonAtomicMulti: false } satisfies Partial<CommandOptions['bucketCreate']>)
  const repair = await contextOf('repair')
  assert.deepEqual(repair.options, { wait: true } satisfies CommandOptions['repair'])
})

test('A flag that the command does not declare fails to compile', async () => {
  const get = await contextOf('get', 'k', '--all', '--r', 'one')
  assert.deepEqual([get.options.all, levelOption(get, 'r')], [true, 'one'])
  // @ts-expect-error The flag is misspelled.
  assert.equal(get.options.al, undefined)
  // @ts-expect-error Only writes have --w.
  assert.equal(levelOption(get, 'w'), undefined)
  // @ts-expect-error `get` has no --ttl.
  assert.equal(ttlOption(get), undefined)
  // @ts-expect-error A setting of servers, and a flag of other commands.
  assert.equal(get.options.site, undefined)
  const shared: CommandContext<'get' | 'list'> = get
  // @ts-expect-error `list` has no --all.
  assert.equal(shared.options.all, true)
  // @ts-expect-error A function for `put` cannot serve `get`.
  const put: CommandContext<'put'> = get
  assert.equal(put.options.file, undefined)
})
