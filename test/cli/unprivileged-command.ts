/** Runs commands without the privileges of root, and prints the result of each as a line of JSON. */
// The new user may not be able to read modules that load later.
import '../../src/cli/backup/backup-commands.ts'
import { sunwise } from './run-command.ts'

const nobody = 65_534
const commands = process.argv.slice(2)
await sunwise(commands[0]!)
if (process.getuid?.() === 0) process.setuid?.(nobody)
for (const command of commands) console.log(JSON.stringify(await sunwise(command)))
