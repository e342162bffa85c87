/**
 * Copies the README, and all that its links lead to, into the layout of the site. Pages link to
 * tests and other files of the repository. The site has those as plain text, so it depends on no
 * other host.
 */
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'

export const root = join(import.meta.dirname, '..', '..')
export const generated = join(import.meta.dirname, 'generated')
export const logo = 'src/console/icon.svg'

const isFolder = (path: string): boolean => statSync(join(root, path)).isDirectory()

/** Returns the address on the site of a file or folder of the repository. */
export function addressOf(path: string): string {
  if (path === 'docs/README.md') return '/contents.md'
  // Many web servers hide names that begin with a dot.
  const address = `/${path}`.replace(/^\/docs\//, '/').replaceAll('/.', '/')
  if (isFolder(path)) return join(address, 'files.md')
  if (/\.(md|png|svg)$/.test(path)) return address.replace(/README\.md$/, 'index.md')
  // A browser would download a file such as `a.ts`, instead of showing it.
  return address.replace(/(\.txt)?$/, '.txt')
}

export function copyPages(): void {
  const paths = new Set(['README.md', 'docs/README.md', logo])
  const withAddresses = (page: string, folder: string): string =>
    page.replaceAll(/(?<=\]\()(?!\w+:)[^)#\s]+(?=[)#])/g, (target) => {
      paths.add(join(folder, target))
      return addressOf(join(folder, target))
    })
  // The loop also visits the paths that are added meanwhile.
  for (const path of paths) {
    const address = addressOf(path)
    const read = () => readFileSync(join(root, path))
    if (isFolder(path)) write(address, withAddresses(listingOf(path), path))
    else if (path.endsWith('.md')) write(address, withAddresses(read().toString(), dirname(path)))
    else write(join('public', address), read())
  }
}

function listingOf(folder: string): string {
  const names = readdirSync(join(root, folder)).filter((name) => !/^(\.|node_modules$)/.test(name))
  return `---\nsearch: false\n---\n# ${folder}\n\n${names.map((name) => `- [\`${name}\`](${name})\n`).join('')}`
}

function write(path: string, content: string | Uint8Array): void {
  mkdirSync(dirname(join(generated, path)), { recursive: true })
  writeFileSync(join(generated, path), content)
}
