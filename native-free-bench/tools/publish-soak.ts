/** Makes the samples of a soak the evidence of docs/soak.md, and generates its chart and tables. */
import { execFileSync } from 'node:child_process'
import { copyFileSync } from 'node:fs'
import { join } from 'node:path'
import { Command } from 'commander'
import { root } from '../harness/machine.ts'
import { readRecording } from '../soak/recording.ts'
import { publishedSoakPath, soakReport } from '../soak/report.ts'

new Command('node native-free-bench/tools/publish-soak.ts')
  .description('Publishes a run of the case `soak` in docs/soak.md.')
  .argument('<samples>', 'the file samples.jsonl of the run')
  .action((path: string) => {
    console.log(soakReport(readRecording(path)))
    copyFileSync(path, publishedSoakPath)
    execFileSync(process.execPath, [join(root, 'docs', 'scripts', 'readme.ts'), '--tables'], { stdio: 'inherit' })
  })
  .parse()
