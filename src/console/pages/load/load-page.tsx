import { useState } from 'preact/hooks'
import {
  type ClusterLoad,
  type KeyLoad,
  type LoadRates,
  type NamedLoad,
  type NodeLoad,
  nodeNamesText,
  operationsPerSecondOf,
  operationTextOf,
  percentText,
  type ShownRefusals,
  type SlowRequest,
  troubleShares,
} from '../../../cluster/load.ts'
import { Button } from '../../components/button.tsx'
import { CauseList } from '../../components/cause-list.tsx'
import { Meter } from '../../components/meter.tsx'
import { Notice } from '../../components/notice.tsx'
import { Card, Page } from '../../components/page.tsx'
import { Loaded } from '../../components/states.tsx'
import { type Column, Table } from '../../components/table.tsx'
import { formatBytes, formatCompact, formatCount, formatLatency, formatTime } from '../../format.ts'
import { useClusterLoad } from '../../state/cluster-load.ts'
import { currentUser, may } from '../../state/session.ts'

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

const shareColumn = (
  title: string,
  field: keyof NodeLoad & `${string}Share`,
  troubleShare: number,
): Column<NodeLoad> => ({
  title,
  cell: ({ [field]: share }) =>
    share === undefined ? (
      unknown
    ) : (
      <div class="usage figures">
        {percentText(share)} <Meter share={share} tone={share >= troubleShare ? 'warning' : 'busy'} />
      </div>
    ),
})

const nodeColumns: readonly Column<NodeLoad>[] = [
  {
    title: 'Node',
    cell: ({ name, site, hasResponded }) => (
      <>
        <strong>{name}</strong> <small class="muted">{hasResponded ? site : `${site}, no response`}</small>
      </>
    ),
  },
  shareColumn('Node thread', 'nodeThreadShare', troubleShares.busy),
  shareColumn('Shard', 'shardShare', troubleShares.busy),
  shareColumn('Core wait', 'coreWaitShare', troubleShares.coreWait),
  shareColumn('Disk slow', 'slowDiskShare', troubleShares.slowDisk),
  ...rateColumns,
  {
    title: 'Slow',
    isRight: true,
    cell: ({ slowRequests }) => (slowRequests === undefined ? unknown : formatCount(slowRequests)),
  },
]

/** Returns columns whose first has a bar: the row's share of `total` operations per second. */
function busiestColumns(title: string, total: number, hasHotRows = false): Column<KeyLoad | NamedLoad>[] {
  const cell = (row: KeyLoad | NamedLoad) => {
    const share = Math.min(1, operationsPerSecondOf(row) / (total || 1))
    return (
      <div class="usage load-share">
        <span>
          {'key' in row ? (
            <>
              {keyCell(row)} <small class="muted">{row.bucket}</small>
            </>
          ) : (
            row.name
          )}
        </span>
        <small class="figures">{percentText(share)}</small>
        <Meter share={share} tone={hasHotRows && share >= troubleShares.hot ? 'warning' : 'busy'} />
      </div>
    )
  }
  return [{ title, cell }, ...rateColumns]
}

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

const refusalColumns: readonly Column<ShownRefusals>[] = [
  { title: 'Command', cell: ({ command }) => <code>{command}</code> },
  {
    title: 'Why',
    cell: ({ why, advice }) => (
      <div class="load-advice">
        <strong>{why}</strong> <small class="muted">{advice}</small>
      </div>
    ),
  },
  { title: 'Count', isRight: true, cell: ({ count }) => formatCount(count) },
  { title: 'Bucket', cell: ({ bucket }) => bucket ?? unknown },
  { title: 'User', cell: ({ user }) => user ?? unknown },
  { title: 'Last (UTC)', cell: ({ atMs }) => formatTime(atMs) },
  { title: 'Nodes', cell: ({ nodes }) => nodeNamesText(nodes) },
]

type ListProps<Row> = { title: string; columns: readonly Column<Row>[]; rows: readonly Row[]; empty: string }

const firstRowCount = 5

function List<Row>({ title, columns, rows, empty }: ListProps<Row>) {
  const [showsAll, setShowsAll] = useState(false)
  const toggle = rows.length > firstRowCount && (
    <Button kind="quiet" isSmall onClick={() => setShowsAll(!showsAll)}>
      {showsAll ? 'Show fewer' : `Show all ${rows.length}`}
    </Button>
  )
  return (
    <Card title={title} actions={toggle} isFlush>
      <Table
        label={title}
        columns={columns}
        rows={showsAll ? rows : rows.slice(0, firstRowCount)}
        keyOf={(row) => `${rows.indexOf(row)}`}
        empty={<p class="muted load-empty">{empty}</p>}
      />
    </Card>
  )
}

function Figures({
  load: { causes, summary, nodes, buckets, users, keys, tags, slowRequests, refusals },
}: {
  load: ClusterLoad
}) {
  const total = nodes.reduce((sum, node) => sum + operationsPerSecondOf(node), 0)
  const isHot = causes.some(({ kind }) => kind === 'hotKey' || kind === 'hotTag')
  // The node leaves out what the user may not see, so an empty list need not mean an idle store.
  const where = currentUser()?.buckets ? ' in the buckets that you may see' : ''
  const noUsers = may('admin') ? 'No requests' : 'Your role may not see the requests of other users'
  const none = (noun: string): string =>
    currentUser()?.role === 'monitor' ? `Your role may not see ${noun}s` : `No ${noun} stands out${where}`
  return (
    <>
      {refusals.length > 0 && (
        <Card title="Refused requests" description="The last ten minutes. Their applications may lose work." isFlush>
          <Table
            label="Refused requests"
            columns={refusalColumns}
            rows={refusals}
            keyOf={(row) => `${refusals.indexOf(row)}`}
          />
        </Card>
      )}
      <CauseList causes={causes} />
      {causes.length === 0 && <Notice tone="ok" title="No cause of slowness stands out." />}
      <Card title="Nodes" description={summary} isFlush>
        <Table label="Nodes" columns={nodeColumns} rows={nodes} keyOf={({ name }) => name} />
      </Card>
      <div class="load-pair">
        <List title="Busiest keys" columns={busiestColumns('Key', total, isHot)} rows={keys} empty={none('key')} />
        <List title="Busiest tags" columns={busiestColumns('Tag', total, isHot)} rows={tags} empty={none('tag')} />
      </div>
      <List title="Slow requests" columns={slowColumns} rows={slowRequests} empty={`No slow requests${where}`} />
      <div class="load-pair">
        <List
          title="Busiest buckets"
          columns={busiestColumns('Bucket', total)}
          rows={buckets}
          empty={`No requests${where}`}
        />
        <List title="Busiest users" columns={busiestColumns('User', total)} rows={users} empty={noUsers} />
      </div>
    </>
  )
}

export function LoadPage() {
  const load = useClusterLoad()
  return (
    <Page title="Load" description="The last minute, estimated from samples.">
      <Loaded load={load}>{(value) => <Figures load={value} />}</Loaded>
    </Page>
  )
}
