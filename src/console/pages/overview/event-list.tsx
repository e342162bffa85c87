import { useState } from 'preact/hooks'
import type { Tone } from '../../components/badge.tsx'
import { Button } from '../../components/button.tsx'
import { Icon } from '../../components/icon.tsx'
import { shortNodeName } from '../../components/node-name.tsx'
import { toneIcons } from '../../components/notice.tsx'
import { Card } from '../../components/page.tsx'
import { Segments } from '../../components/segments.tsx'
import { Empty } from '../../components/states.tsx'
import { formatDateTime, formatTime } from '../../format.ts'
import type { ClusterHistory } from '../../state/history.ts'
import { linkTo, navigate, useRoute } from '../../state/router.ts'
import { currentUser } from '../../state/session.ts'
import { chooseEvents, type MergedEvent, mergeEvents } from './merged-events.ts'

const filters = { all: 'All', problems: 'Warnings and errors' }
const levelTones: Readonly<Record<string, Tone>> = { warn: 'warning', error: 'critical' }
const dayMs = 86_400_000
const firstCount = 10
const moreCount = 50

export function EventList({ history, nowMs }: { history: ClusterHistory; nowMs: number }) {
  const filter = useRoute().params['events'] === 'problems' ? 'problems' : 'all'
  const [count, setCount] = useState(firstCount)
  const all = mergeEvents([...history.values()].flatMap(({ events }) => events))
  const events = all.filter(({ level }) => filter === 'all' || level in levelTones)
  const choose = (events: string): void => navigate(linkTo('overview', { events }), { replace: true })
  return (
    <Card
      title="Recent events"
      actions={<Segments label="Events" options={filters} value={filter} onChange={choose} />}
      isFlush
    >
      {events.length === 0 && <NoEvents isFiltered={all.length > 0} />}
      <ul class="list">
        {chooseEvents(events, count).map((event, index) => (
          <EventItem key={events.length - index} event={event} nowMs={nowMs} />
        ))}
        {events.length > count && (
          <li>
            <Button kind="quiet" isSmall onClick={() => setCount(count + moreCount)}>
              Show more events
            </Button>
          </li>
        )}
      </ul>
    </Card>
  )
}

function EventItem({
  event: { atMs, level, event, message, nodes, count },
  nowMs,
}: {
  event: MergedEvent
  nowMs: number
}) {
  const tone = levelTones[level] ?? 'neutral'
  const isToday = Math.floor(atMs / dayMs) === Math.floor(nowMs / dayMs)
  return (
    <li class={`event ${tone}`}>
      <time class="muted figures" title={formatDateTime(atMs)}>
        {isToday ? formatTime(atMs) : formatDateTime(atMs)}
      </time>
      <Icon name={toneIcons[tone]} />
      <p>
        <span class="visually-hidden">{level}: </span>
        {message}
      </p>
      <small class="muted" title={`Logged by ${nodes.join(', ')}`}>
        <code>{event}</code> on{' '}
        {nodes.length > 3 ? `${nodes.length} nodes` : nodes.toSorted().map(shortNodeName).join(', ')}
        {count > 1 && `, ${count} times`}
      </small>
    </li>
  )
}

function NoEvents({ isFiltered }: { isFiltered: boolean }) {
  if (currentUser()?.buckets) {
    return (
      <Empty icon="lock" title="Events are hidden">
        They can name any bucket, and your role is limited to some.
      </Empty>
    )
  }
  return (
    <Empty icon="clock" title={isFiltered ? 'No warnings or errors' : 'No events yet'}>
      Each node remembers its latest events until it restarts. Its log has all of them.
    </Empty>
  )
}
