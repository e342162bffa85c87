import { type ClusterStatus, noActionNeeded } from '../../../cluster/status.ts'
import { Icon } from '../../components/icon.tsx'
import { toneIcons } from '../../components/notice.tsx'
import { capitalized, formatDuration, formatTime, sentence } from '../../format.ts'
import { linkTo } from '../../state/router.ts'
import { splitSummary } from './headline.ts'

const severityOf = { fail: 'critical', degrade: 'warning' } as const

type Props = { status: ClusterStatus; isSlow?: boolean; hasRefusals?: boolean }

/** The summary of the status, and then the impacts and problems that it leaves out. */
export function Verdict({ status, isSlow, hasRefusals }: Props) {
  const { health, impacts, problems, nodes, atMs } = status
  // The cluster is healthy then, but its applications may not be.
  const tone = hasRefusals && health !== 'critical' ? 'warning' : health
  // The status knows only faults, and must not contradict the causes of slowness above it.
  const summary = isSlow ? status.summary.replace(/^All is well/, 'Nothing has failed') : status.summary
  const { headline, rest } = splitSummary(summary)
  // A headline about several nodes gives only one start time, so their problems stay in the list.
  const named = (headline.endsWith(noActionNeeded) ? summary : headline).toLowerCase()
  const others = problems.filter(({ kind, message }) => kind !== 'noQuorum' && !named.includes(message.toLowerCase()))
  const otherImpacts = impacts.filter(({ message }) => !summary.includes(capitalized(message, [])))
  return (
    <section class={`verdict card ${tone}`} aria-label="Status">
      <div class="verdict-summary">
        <Icon name={toneIcons[tone]} />
        <p>
          <strong>{headline}</strong> {withCommands(rest)}{' '}
          {hasRefusals && <a href={linkTo('load')}>See the refusals</a>}
        </p>
      </div>
      <ul class="list">
        {otherImpacts.map(({ effect, message }, index) => (
          <li key={index} class={`problem ${severityOf[effect]}`}>
            <Icon name={toneIcons[severityOf[effect]]} />
            <strong>{capitalized(message, [])}</strong>
          </li>
        ))}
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

/** The notes that the summary leaves out. They are never urgent, so they stand below all warnings. */
export function Notes({ status: { notes = [], summary, nodes } }: Pick<Props, 'status'>) {
  const otherNotes = notes.filter(({ message }) => !summary.includes(message))
  if (otherNotes.length === 0) return null
  return (
    <ul class="verdict card list neutral" aria-label="Notes">
      {otherNotes.map(({ kind, message, advice }) => (
        <li key={message} class="problem neutral">
          <Icon name={toneIcons.neutral} />
          <div>
            <strong>{kind === 'fewCopies' ? capitalized(message, nodes) : message}</strong>
            <p class="muted">{withCommands(sentence(advice))}</p>
          </div>
        </li>
      ))}
    </ul>
  )
}

/** Marks the commands in an advice, which follow a colon and end their sentence. */
function withCommands(advice: string) {
  const parts = advice.split(/(?<=: )(sunwise .+?)(?=\.? *$|\. )/)
  return parts.map((part, index) => (index % 2 === 0 ? part : <code key={index}>{part}</code>))
}
