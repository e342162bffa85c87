/** Makes the samples of a long run the evidence of its page, and generates its chart and tables. */
import { execFileSync } from 'node:child_process'
import { copyFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { Command } from 'commander'
import { root } from '../harness/machine.ts'
import { readRecording } from '../soak/recording.ts'
import { evidencePath, runReport } from '../soak/report.ts'

new Command('node native-free-bench/tools/publish-soak.ts')
  .description('Publishes a run of the case `soak`, `large-cluster` or `large-node` on its page in docs/.')
  .argument('<samples>', 'the file samples.jsonl or large.json of the run')
  .action((path: string) => {
    if (basename(path) === 'large.json') copyFileSync(path, join(root, 'docs', 'evidence', 'large.json'))
    else {
      const recording = readRecording(path)
      console.log(runReport(recording))
      copyFileSync(path, evidencePath(recording.setup.name, 'jsonl'))
    }
    execFileSync(process.execPath, [join(root, 'docs', 'scripts', 'readme.ts'), '--tables'], { stdio: 'inherit' })
  })
  .parse()
