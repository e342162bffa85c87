import { Icon } from '../components/icon.tsx'
import { Notice } from '../components/notice.tsx'
import { formatTime, sentence } from '../format.ts'
import { useRoute } from '../state/router.ts'
import { useShared } from '../state/shared.ts'
import { feed } from '../state/status.ts'

/** Says that the serving node sends no status, and links to the same view on the other nodes. */
export function LostNode() {
  // The links depend on the address.
  useRoute()
  const { status, error } = useShared(feed)
  if (status === undefined || error === undefined) return null
  const others = status.nodes
    .filter(({ name, url = '' }) => name !== status.node && /^https?:\/\//.test(url))
    .toSorted((a, b) => Number(a.liveness === 'down') - Number(b.liveness === 'down'))
  const isSilent = error.code === 'UNREACHABLE'
  return (
    <div class="lost-node">
      <Notice
        tone="critical"
        title={`${status.node}, which serves this page, ${isSilent ? 'does not respond' : 'sends no status'}`}
      >
        <p>
          {!isSilent && `${sentence(error.message)} `}
          You see the state of {formatTime(status.atMs)} UTC. The page continues when the node returns.
        </p>
        {others.length > 0 && (
          <div class="row">
            {others.slice(0, 6).map(({ name, url }) => (
              <a key={name} class="button small" href={`${url}/${location.hash}`}>
                Open on {name}
                <Icon name="arrow" />
              </a>
            ))}
          </div>
        )}
      </Notice>
    </div>
  )
}
