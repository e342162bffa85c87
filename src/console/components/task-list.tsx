import type { Task } from '../../cluster/status.ts'
import { capitalized, formatCount, formatDuration, formatTime } from '../format.ts'
import { feed } from '../state/status.ts'
import { Badge } from './badge.tsx'
import { Meter } from './meter.tsx'
import { Card } from './page.tsx'

/** A card with the progress of moves and repairs. Without tasks it shows nothing. */
export function TaskList({ tasks }: { tasks: readonly Task[] }) {
  if (tasks.length === 0) return null
  return (
    <Card title="In progress" isFlush>
      <ul class="list">
        {tasks.map((task) => (
          <TaskItem key={task.kind + task.about} task={task} />
        ))}
      </ul>
    </Card>
  )
}

function TaskItem({ task: { about, done, total, unit, sinceMs, etaMs, waitsOn } }: { task: Task }) {
  const isWaiting = waitsOn.length > 0
  return (
    <li class="task">
      <div class="row spread">
        <strong>{capitalized(about, feed.value.status?.nodes ?? [])}</strong>
        <small class="muted">
          {formatCount(done)} of {formatCount(total)} {unit} ·{' '}
          {etaMs === undefined ? `since ${formatTime(sinceMs)}` : `about ${formatDuration(etaMs)} left`}
        </small>
      </div>
      <Meter share={total === 0 ? 0 : done / total} tone={isWaiting ? 'warning' : 'busy'} />
      {isWaiting && (
        <p>
          <Badge tone="warning">Waiting</Badge> {waitsOn.join('; ')}
        </p>
      )}
    </li>
  )
}
