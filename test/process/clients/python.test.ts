/** Runs the Python example of docs/guides/http.md. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { lacksProgram } from '../../support/facilities.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { runProcess } from '../../support/test-process.ts'
import { ServerProcess } from '../server-process.ts'

const skip = lacksProgram('python3')

test('The Python example of the HTTP guide prints what its comments show (slow)', { skip }, async (t) => {
  const page = readFileSync(join(import.meta.dirname, '../../../docs/guides/http.md'), 'utf8')
  const example = /^```python\n(.*?)^```$/ms.exec(page)![1]!
  const expected = [...example.matchAll(/^print\(.* # (.*\n)/gm)].map(([, line]) => line)
  assert.equal(expected.length, 2)
  await using server = await ServerProcess.start(join(temporaryDirectory(t), 'data'))
  const program = example.replace('http://127.0.0.1:7070', server.ready.http)
  // Without `site`, Python finds only its standard library.
  const { code, stdout, stderr } = await runProcess(['python3', '-S', '-c', program], { env: { no_proxy: '*' } })
  assert.deepEqual({ code, stdout, stderr }, { code: 0, stdout: expected.join(''), stderr: '' })
})
