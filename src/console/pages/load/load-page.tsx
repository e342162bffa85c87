import { useEffect } from 'preact/hooks'
import {
  type ClusterLoad,
  type KeyLoad,
  type LoadRates,
  type NamedLoad,
  type NodeLoad,
  operationTextOf,
  type SlowRequest,
} from '../../../cluster/load.ts'
import { getJson } from '../../api.ts'
import { Meter } from '../../components/meter.tsx'
import { Notice } from '../../components/notice.tsx'
import { Card, Page } from '../../components/page.tsx'
import { Empty, Loaded } from '../../components/states.tsx'
import { type Column, Table } from '../../components/table.tsx'
import { formatBytes, formatCompact, formatCount, formatLatency, formatTime } from '../../format.ts'
import { useLoad } from '../../state/requests.ts'
import { currentUser } from '../../state/session.ts'
import { useStatus } from '../../state/status.ts'

const unknown = <span class="muted">–</span>

const rateColumn = (title: string, field: keyof LoadRates, format = formatCompact): Column<Partial<LoadRates>> => ({
  title,
  isRight: true,
  cell: (row) => (row[field] === undefined ? unknown : format(row[field])),
})
const rateColumns = [
  rateColumn('Reads/s', 'readsPerSecond'),
  rateColumn('Writes/s', 'writesPerSecond'),
  rateColumn('Traffic/s', 'bytesPerSecond', formatBytes),
]

const keyCell = ({ key }: { readonly key?: string }) =>
  key === undefined ? unknown : <code class="load-key">{key}</code>

const nodeColumns: readonly Column<NodeLoad>[] = [
  { title: 'Node', cell: ({ name, hasResponded }) => (hasResponded ? name : `${name} (no response)`) },
  { title: 'Site', cell: ({ site }) => site },
  ...rateColumns,
  {
    title: 'Slow requests',
    isRight: true,
    cell: ({ slowRequests }) => (slowRequests === undefined ? unknown : formatCount(slowRequests)),
  },
  {
    title: 'Disk slow',
    cell: ({ slowDiskShare: share }) =>
      share === undefined ? (
        unknown
      ) : (
        <div class="usage figures">
          {Math.round(100 * share)} % <Meter share={share} tone="warning" />
        </div>
      ),
  },
]

const keyColumns: readonly Column<KeyLoad>[] = [
  { title: 'Key', cell: keyCell },
  { title: 'Bucket', cell: ({ bucket }) => bucket },
  ...rateColumns,
]

const slowColumns: readonly Column<SlowRequest>[] = [
  { title: 'Time (UTC)', cell: ({ atMs }) => formatTime(atMs) },
  { title: 'Node', cell: ({ node }) => node },
  { title: 'Took', isRight: true, cell: ({ durationMs }) => formatLatency(durationMs) },
  { title: 'Waited for', cell: ({ waitedFor }) => waitedFor },
  { title: 'User', cell: ({ user }) => user ?? unknown },
  { title: 'Operation', cell: operationTextOf },
  { title: 'Size', isRight: true, cell: ({ bytes }) => formatBytes(bytes) },
  { title: 'Bucket', cell: ({ bucket }) => bucket },
  { title: 'Key', cell: keyCell },
]

type ListProps<Row> = { title: string; columns: readonly Column<Row>[]; rows: readonly Row[]; empty: string }

function List<Row>({ title, columns, rows, empty }: ListProps<Row>) {
  return (
    <Card title={title} isFlush>
      <Table
        label={title}
        columns={columns}
        rows={rows}
        keyOf={(row) => `${rows.indexOf(row)}`}
        empty={<Empty title={empty} />}
      />
    </Card>
  )
}

const namedColumns = (title: string): Column<NamedLoad>[] => [{ title, cell: ({ name }) => name }, ...rateColumns]

export function LoadPage() {
  const load = useLoad((signal) => getJson<ClusterLoad>('/v1/load', { signal, timeoutMs: 10_000 }), [])
  // The status arrives once a second, and only while the tab is visible.
  const round = Math.floor((useStatus()?.atMs ?? 0) / 2000)
  useEffect(() => {
    if (!load.isLoading) load.reload()
  }, [round])
  const noKeys = currentUser()?.role === 'monitor' ? 'Your role may not see keys' : 'No key stands out'
  return (
    <Page title="Load" description="Who has caused the load of the last minute, estimated from samples.">
      <Loaded load={load}>
        {({ summary, nodes, buckets, users, keys, slowRequests }) => (
          <>
            <Notice tone={nodes.some(({ slowRequests }) => slowRequests !== 0) ? 'warning' : 'neutral'}>
              {summary}
            </Notice>
            <List title="Nodes" columns={nodeColumns} rows={nodes} empty="No nodes" />
            <div class="load-pair">
              <List title="Busiest buckets" columns={namedColumns('Bucket')} rows={buckets} empty="No requests" />
              <List title="Busiest users" columns={namedColumns('User')} rows={users} empty="No requests" />
            </div>
            <List title="Busiest keys" columns={keyColumns} rows={keys} empty={noKeys} />
            <List title="Slow requests" columns={slowColumns} rows={slowRequests} empty="No slow requests" />
          </>
        )}
      </Loaded>
    </Page>
  )
}
