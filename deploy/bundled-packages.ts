/** Declares the packages whose code the build includes, because `npm ls` and `npm audit` cannot see them. */
import { readdirSync, readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import type { Metafile } from 'esbuild'

const root = join(import.meta.dirname, '..')

export const manifestOf = (folder: string) => JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'))

/** Returns the folders of the packages with code in these builds, whose paths start at the project's root. */
export function bundledPackages(builds: readonly Metafile[]): string[] {
  const folders = builds
    .flatMap(({ outputs }) => Object.values(outputs))
    .flatMap(({ inputs }) => Object.entries(inputs))
    .filter(([, { bytesInOutput }]) => bytesInOutput > 0)
    .flatMap(([path]) => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(path) ?? [])
    .map((folder) => resolve(root, folder))
  // npm may install one version in several folders.
  return [...new Map([...new Set(folders)].sort().map((folder) => [componentOf(folder).purl, folder])).values()]
}

/** Returns the licenses of the packages in these folders. Throws if a package has no such file. */
export function licensesOf(folders: readonly string[]): string {
  const sections = folders.map((folder) => {
    const { name, version, license } = manifestOf(folder)
    const files = readdirSync(folder).filter((file) => /^(licen[cs]e|.*notice)/i.test(file))
    if (files.length === 0) throw new Error(`Cannot include ${name}: it has no license file. Make it a dependency`)
    const texts = files.map((file) => readFileSync(join(folder, file), 'utf8').trim())
    return [`==== ${name} ${version} (${license}) ====`, ...texts].join('\n\n')
  })
  return `${['The files in this folder include code of these packages.', ...sections].join('\n\n')}\n`
}

/**
 * Returns a software bill of materials (SBOM) of the packages in these folders, in CycloneDX. It
 * has no timestamp and no serial number, so that the same sources give the same file.
 */
export function sbomOf(folders: readonly string[]): string {
  const component = componentOf(root)
  const components = folders.map(componentOf)
  const sbom = {
    $schema: 'http://cyclonedx.org/schema/bom-1.6.schema.json',
    bomFormat: 'CycloneDX',
    specVersion: '1.6',
    version: 1,
    metadata: { component },
    components,
    dependencies: [{ ref: component.purl, dependsOn: components.map(({ purl }) => purl) }],
  }
  return `${JSON.stringify(sbom, undefined, 2)}\n`
}

function componentOf(folder: string) {
  const { name, version, license } = manifestOf(folder)
  const purl = `pkg:npm/${name.replace('@', '%40')}@${encodeURIComponent(version)}`
  return { type: 'library', 'bom-ref': purl, name, version, purl, licenses: [{ expression: license }] }
}
