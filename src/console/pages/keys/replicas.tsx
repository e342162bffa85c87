/** Shows what each replica holds of a key. A node outside a cluster has no replicas to compare. */
import { useEffect } from 'preact/hooks'
import type { ExplanationJson } from '../../../cluster/documents.ts'
import { Badge } from '../../components/badge.tsx'
import { NodeName } from '../../components/node-name.tsx'
import { Card } from '../../components/page.tsx'
import { Loaded } from '../../components/states.tsx'
import { type Column, Table } from '../../components/table.tsx'
import { useLoad } from '../../state/requests.ts'
import { useStatus } from '../../state/status.ts'
import { nameOf } from '../members/cluster-api.ts'
import { explainKey, type KeyTarget } from './key-api.ts'

type ReplicaJson = ExplanationJson['versions'][number]

const followMs = 2000

function contentOf({ etag, values = 0, error }: ReplicaJson) {
  if (error !== undefined) return <Badge tone="critical">{error === 'TIMEOUT' ? 'no response' : error}</Badge>
  if (values > 0) return values === 1 ? 'one value' : `${values} siblings`
  return etag === undefined ? 'nothing' : 'a deleted or expired value'
}

const agree = (replicas: readonly ReplicaJson[]): boolean =>
  replicas.every(({ etag, error }) => error === undefined && etag === replicas[0]!.etag)

function Verdict({ replicas }: { replicas: readonly ReplicaJson[] }) {
  const known = replicas.filter(({ error }) => error === undefined)
  if (new Set(known.map(({ etag }) => etag)).size > 1) return <Badge tone="warning">They differ</Badge>
  if (agree(replicas)) return <Badge tone="ok">All agree</Badge>
  return <Badge tone="warning">{`${known.length} of ${replicas.length} respond`}</Badge>
}

const columns: readonly Column<ReplicaJson>[] = [
  { title: 'Node', cell: ({ nodeId }) => <NodeName node={{ nodeId, name: nameOf(nodeId) }} /> },
  { title: 'Holds', cell: contentOf },
  { title: 'Version', cell: ({ etag }) => etag && <code title={etag}>{etag.slice(0, 8)}</code> },
  { title: 'On disk', cell: ({ etag, isDurable }) => etag && (isDurable ? 'synced' : 'not yet synced') },
]

type Props = { target: KeyTarget; round: number }

export function Replicas(props: Props) {
  return useStatus()?.epoch ? <ReplicaCard {...props} /> : null
}

function ReplicaCard({ target, round }: Props) {
  const load = useLoad((signal) => explainKey(target, signal), [round])
  const { value } = load
  // Right after a write, the last replica may still lack it. Reload until the replicas agree.
  useEffect(() => {
    if (value === undefined || agree(value.versions)) return
    const timer = setTimeout(load.reload, followMs)
    return () => clearTimeout(timer)
  }, [value])
  const [reads, writes] = [value?.read, value?.write].map((groups) => groups?.map(({ needed }) => needed).join(' and '))
  return (
    <Card
      isFlush
      title="Replicas"
      description={value && `Partition ${value.partition}. A read needs ${reads}, a write ${writes}.`}
      actions={value && <Verdict replicas={value.versions} />}
    >
      <Loaded load={load}>
        {({ versions }) => <Table label="Replicas" columns={columns} rows={versions} keyOf={({ nodeId }) => nodeId} />}
      </Loaded>
    </Card>
  )
}
