/** Parses cluster changes from JSON objects, and defines the fields of each change. */
import { SunwiseError } from '../../base/errors.ts'
import { quote, suggest } from '../../base/suggestion.ts'
import { type ChangeMode, type ClusterChange, changeModes, type MemberIntent } from '../../cluster/admin-requests.ts'
import { isNodeId } from '../../cluster/names.ts'
import { Limits } from '../../config.ts'

/** The last part of the path of each cluster change. */
export type ClusterChangeName = MemberIntent['type'] | 'init' | 'recover' | 'commit' | 'clear'

type Fields = {
  readonly nodeId?: string
  readonly by?: string
  readonly force?: boolean
  readonly weight?: number
  readonly zone?: string
  readonly mode?: ChangeMode
  readonly plan?: string
}
type FieldName = keyof Fields

const digits = 'the id of a node: sixteen hexadecimal digits'
const checks: Readonly<Record<FieldName, { readonly isGood: (value: unknown) => boolean; readonly expected: string }>> =
  {
    nodeId: { isGood: (value) => typeof value === 'string' && isNodeId(value), expected: digits },
    by: { isGood: (value) => typeof value === 'string' && isNodeId(value), expected: digits },
    force: { isGood: (value) => typeof value === 'boolean', expected: 'true or false' },
    weight: {
      isGood: (value) => typeof value === 'number' && value >= 0.01 && value <= 100,
      expected: 'a number from 0.01 to 100',
    },
    zone: {
      isGood: (value) =>
        typeof value === 'string' && /^[A-Za-z0-9._-]*$/.test(value) && value.length <= Limits.zoneBytesMax,
      expected: `up to ${Limits.zoneBytesMax} of A-Z a-z 0-9 . _ -`,
    },
    mode: { isGood: (value) => changeModes.some((mode) => mode === value), expected: changeModes.join(', ') },
    plan: {
      isGood: (value) => typeof value === 'string' && /^[0-9a-f]{16}$/.test(value),
      expected: 'the "plan" value from /v1/cluster/plan',
    },
  }

/** The required and optional fields of each change. */
export const changeFields: Readonly<
  Record<ClusterChangeName, { readonly required: readonly FieldName[]; readonly optional: readonly FieldName[] }>
> = {
  init: { required: [], optional: [] },
  recover: { required: [], optional: [] },
  join: { required: [], optional: ['nodeId', 'mode'] },
  leave: { required: ['nodeId'], optional: ['mode'] },
  stay: { required: ['nodeId'], optional: ['mode'] },
  remove: { required: ['nodeId'], optional: ['force', 'mode'] },
  replace: { required: ['nodeId', 'by'], optional: ['mode'] },
  adjust: { required: ['nodeId'], optional: ['weight', 'zone', 'mode'] },
  commit: { required: [], optional: ['plan'] },
  clear: { required: [], optional: ['nodeId'] },
}

/** Returns the change that a parsed body describes. @throws SunwiseError `UNPROCESSABLE` */
export function clusterChangeOf(name: ClusterChangeName, content: unknown): ClusterChange {
  const { nodeId = '', by = '', force = false, weight, zone, mode = 'now', plan } = fieldsOf(name, content)
  const member = (intent: MemberIntent): ClusterChange => {
    if (mode === 'stage' && (name === 'stay' || force))
      throw new SunwiseError('UNPROCESSABLE', `"${name}"${force ? ' with force' : ''} cannot be staged`)
    return { type: 'member', intent, mode }
  }
  switch (name) {
    case 'init':
    case 'recover':
      return { type: name }
    case 'join':
      return member({ type: 'join', nodeId: nodeId === '' ? undefined : nodeId })
    case 'leave':
    case 'stay':
      return member({ type: name, nodeId })
    case 'remove':
      return member({ type: 'remove', nodeId, force })
    case 'replace':
      return member({ type: 'replace', nodeId, by })
    case 'adjust':
      return member({ type: 'adjust', nodeId, weight, zone })
    case 'commit':
      return { type: 'commit', plan }
    case 'clear':
      return { type: 'clear', nodeId: nodeId === '' ? undefined : nodeId }
  }
}

function fieldsOf(name: ClusterChangeName, content: unknown): Fields {
  if (typeof content !== 'object' || content === null || Array.isArray(content))
    throw new SunwiseError('UNPROCESSABLE', 'A cluster change must be a JSON object')
  const { required, optional } = changeFields[name]
  const known = [...required, ...optional]
  const body = content as Readonly<Record<string, unknown>>
  for (const [field, value] of Object.entries(body)) {
    const found = known.find((each) => each === field)
    if (found === undefined)
      throw new SunwiseError('UNPROCESSABLE', `"${name}" has no field ${quote(field)}${suggest(field, known)}`)
    if (!checks[found].isGood(value))
      throw new SunwiseError('UNPROCESSABLE', `${field} is not ${checks[found].expected}`)
  }
  const missing = required.find((field) => body[field] === undefined)
  if (missing !== undefined) throw new SunwiseError('UNPROCESSABLE', `"${name}" needs ${missing}`)
  return body as Fields
}
