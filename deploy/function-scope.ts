/**
 * Moves the code of a built file into a function, so that V8 can compile its constants in.
 *
 * V8 assumes that the imports, exports, functions and `var`s of a module may change, so it loads
 * and checks them at every use. The bundler turns all constants and classes into such variables,
 * and has no format with both function scopes and shared chunks. Within a function, V8 sees that
 * they never change.
 *
 *     // Generated.                      const [$0] = ((a) => { // Generated.
 *     import { a } from "./x.js";
 *     var b = a + 1;                     var b = a + 1;
 *     export { b };
 *                                        return [b] })(a);
 *                                        import { a } from "./x.js";
 *                                        export { $0 as b };
 *
 * Below the first line, all code keeps its line and column, so the source map stays valid. The
 * imports can stand last, because JavaScript loads them first in any case.
 *
 * Imports and exports become copies, so no source may export a variable that changes.
 */
import { type Identifier, type Node, parse } from 'acorn'

/** Whether a node has an `await` outside of any function. */
function awaits(node: unknown): boolean {
  if (typeof node !== 'object' || node === null) return false
  const { type = '', await: isForAwait, kind } = node as Partial<Node> & { await?: boolean; kind?: string }
  if (type.includes('Function')) return false
  return type === 'AwaitExpression' || isForAwait === true || kind === 'await using' || Object.values(node).some(awaits)
}

/** Returns white space that ends in the same line and column as `text`. */
const blanked = (text: string): string => text.replace(/.*\n/g, '\n').replace(/./g, ' ')

/** Returns a module that does the same as `code`, which must export only by `export { ... }`. */
export function inFunctionScope(code: string): string {
  const imports: string[] = []
  const parameters: string[] = []
  const locals: string[] = []
  const exports: string[] = []
  const body: string[] = []
  const program = parse(code, { ecmaVersion: 'latest', sourceType: 'module' })
  const hashbang = /^#!.*\n/.exec(code)?.[0] ?? ''
  const mapComment = /\/\/# sourceMappingURL=\S+\n$/.exec(code)?.[0] ?? ''
  let copied = hashbang.length
  for (const statement of program.body) {
    if (!/^(Import|Export)/.test(statement.type)) continue
    const text = code.slice(statement.start, statement.end)
    if (statement.type === 'ImportDeclaration') {
      imports.push(text)
      parameters.push(...statement.specifiers.map(({ local }) => local.name))
    } else if (statement.type === 'ExportNamedDeclaration' && !statement.declaration && !statement.source) {
      for (const { local, exported } of statement.specifiers) {
        exports.push(`$${locals.length} as ${code.slice(exported.start, exported.end)}`)
        locals.push((local as Identifier).name)
      }
    } else throw new Error(`Cannot move this export into a function: ${text.slice(0, 80)}`)
    body.push(code.slice(copied, statement.start), blanked(text))
    copied = statement.end
  }
  body.push(code.slice(copied, code.length - mapComment.length))
  const results = locals.map((_, index) => `$${index}`)
  const opening = `const [${results}] = ${awaits(program) ? 'await (async ' : '('}(${parameters}) => {`
  return [
    `${hashbang}${opening} ${body.join('')}`,
    `return [${locals}];`,
    `})(${parameters});`,
    ...imports,
    `export { ${exports.join(', ')} };`,
    mapComment,
  ].join('\n')
}
