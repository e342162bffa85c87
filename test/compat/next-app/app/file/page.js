import { readFileSync } from 'node:fs'

export default function Page() {
  return <p>{readFileSync(/* turbopackIgnore: true */ process.env.BUILD_FILE, 'utf8')}</p>
}
