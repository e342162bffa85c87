import type { ClusterStatus } from '../../../cluster/status.ts'
import { Icon } from '../../components/icon.tsx'
import { toneIcons } from '../../components/notice.tsx'
import { capitalized, formatDuration, formatTime, sentence } from '../../format.ts'

/** The summary of the status, which covers the worst problem, and then the other problems. */
export function Verdict({ status: { health, summary, problems, nodes, atMs } }: { status: ClusterStatus }) {
  const [headline = '', ...rest] = summary.split(/(?<=\.) /)
  // A headline about several nodes has only the earliest time, so each of them keeps its row.
  const others = problems.filter(({ message }) => !headline.endsWith(`, ${message}.`))
  return (
    <section class={`verdict card ${health}`} aria-label="Status">
      <div class="verdict-summary">
        <Icon name={toneIcons[health]} />
        <p>
          <strong>{headline}</strong> {withCommands(rest.join(' '))}
        </p>
      </div>
      <ul class="list">
        {others.map(({ severity, message, advice, sinceMs }) => (
          <li key={message} class={`problem ${severity}`}>
            <Icon name={toneIcons[severity]} />
            <div>
              <div class="row spread">
                <strong>{capitalized(message, nodes)}</strong>
                <small class="muted figures">
                  since {formatTime(sinceMs)} · {formatDuration(atMs - sinceMs)}
                </small>
              </div>
              {!summary.includes(advice) && <p class="muted">{withCommands(sentence(advice))}</p>}
            </div>
          </li>
        ))}
      </ul>
    </section>
  )
}

/** Marks the commands in an advice, which follow a colon and end their sentence. */
function withCommands(advice: string) {
  const parts = advice.split(/(?<=: )(sunwise .+?)(?=\.? *$|\. )/)
  return parts.map((part, index) => (index % 2 === 0 ? part : <code key={index}>{part}</code>))
}
