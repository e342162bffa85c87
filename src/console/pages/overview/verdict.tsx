import type { ClusterStatus } from '../../../cluster/status.ts'
import { Icon } from '../../components/icon.tsx'
import { toneIcons } from '../../components/notice.tsx'
import { formatDuration, formatTime } from '../../format.ts'

/** The summary of the status, which covers the worst problem, and then the other problems. */
export function Verdict({ status: { health, summary, problems, atMs } }: { status: ClusterStatus }) {
  const [headline, ...advice] = summary.split(/(?<=\.) /)
  return (
    <section class={`verdict card ${health}`} aria-label="Status">
      <div class="verdict-summary">
        <Icon name={toneIcons[health]} />
        <p>
          <strong>{headline}</strong> {advice.join(' ')}
        </p>
      </div>
      {problems.length > 1 && (
        <ul class="list">
          {problems.slice(1).map(({ kind, node, severity, message, advice, sinceMs }) => (
            <li key={kind + node} class={`problem ${severity}`}>
              <Icon name={toneIcons[severity]} />
              <div>
                <div class="row spread">
                  <strong>{message}</strong>
                  <small class="muted figures">
                    since {formatTime(sinceMs)} · {formatDuration(atMs - sinceMs)}
                  </small>
                </div>
                <p class="muted">{advice}</p>
              </div>
            </li>
          ))}
        </ul>
      )}
    </section>
  )
}
