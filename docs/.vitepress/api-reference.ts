/**
 * Generates the API reference from the types. In a docstring, the tag `@interface` makes the page
 * of a type such as `A & B` list all its properties.
 */
import { join } from 'node:path'
import { Application, CommentTag, type Reflection, type TypeDocOptions } from 'typedoc'
import type { PluginOptions } from 'typedoc-plugin-markdown'
import { libraryEntries } from '../../deploy/build-code.ts'
import { root } from './pages.ts'

const options: TypeDocOptions & PluginOptions = {
  name: 'API reference',
  entryPoints: Object.values(libraryEntries).map((source) => join(root, 'src', `${source}.ts`)),
  tsconfig: join(root, 'tsconfig.build.json'),
  // TypeDoc needs an older compiler than the one that checks the project.
  skipErrorChecking: true,
  plugin: ['typedoc-plugin-markdown'],
  readme: 'none',
  entryFileName: 'index',
  disableSources: true,
  excludeInternal: true,
  excludeExternals: true,
  sort: ['alphabetical'],
  groupOrder: ['Functions', 'Classes', 'Interfaces', 'Type Aliases', 'Properties', '*'],
  hidePageHeader: true,
  indexFormat: 'table',
  parametersFormat: 'table',
  pageTitleTemplates: { member: '{name}' },
  validation: { notDocumented: true },
  requiredToBeDocumented: ['Module', 'Class', 'Interface', 'TypeAlias'],
  intentionallyNotExported: [
    // These only guide inference.
    ...['BucketOfNumbers', 'CountersOf', 'FieldsOf', 'JsonOf', 'ResultFields', 'WithAllFields', 'WithoutPromises'],
    // Arguments that Sunwise or another package passes, but no application.
    ...['Callback', 'Durations', 'FastifyCallback', 'IncrementalContext', 'ItemOptions', 'SunwiseErrorOptions'],
  ],
}

/** Removes notes such as "Inherited from Omit.put", and puts the errors of a method into one list. */
function shorten(reflection: Reflection): void {
  if (reflection.isDeclaration() || reflection.isSignature()) delete reflection.inheritedFrom
  const { comment } = reflection
  if (comment?.getTag('@throws') === undefined) return
  const list = comment
    .getTags('@throws')
    .flatMap(({ content }) => [{ kind: 'text' as const, text: '\n- ' }, ...content])
  comment.removeTags('@throws')
  comment.blockTags.push(new CommentTag('@throws', list))
}

/** Writes a page for each export. Throws if a type has no docstring, or is used but not exported. */
export async function writeApiReference(out: string): Promise<void> {
  const application = await Application.bootstrapWithPlugins({ ...options, out })
  const project = await application.convert()
  if (project !== undefined) {
    Object.values(project.reflections).forEach(shorten)
    application.validate(project)
    await application.generateOutputs(project)
  }
  if (application.logger.hasErrors() || application.logger.hasWarnings())
    throw new Error('The API reference is incomplete. Fix what TypeDoc has reported above')
}
