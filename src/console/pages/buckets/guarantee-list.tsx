import { Limits } from '../../../config.ts'
import { Icon } from '../../components/icon.tsx'
import { useStatus } from '../../state/status.ts'
import { type BucketJson, guaranteesOf } from './guarantees.ts'

/**
 * Lists the guarantees of a bucket. With `before`, also shows the guarantees that a change ends.
 */
export function GuaranteeList({ bucket, before }: { bucket: BucketJson; before?: BucketJson | undefined }) {
  const status = useStatus()
  const replicationFactor = status?.replicationFactor ?? Limits.replicationFactorDefault
  const nodes =
    status?.nodes.filter(({ state }) => state === 'standalone' || state === 'normal').length || replicationFactor
  const earlier = guaranteesOf(before ?? bucket, nodes, replicationFactor)
  return (
    <dl class="guarantees">
      {guaranteesOf(bucket, nodes, replicationFactor).map(({ topic, text, isRisk }, at) => (
        <div key={topic} class={isRisk ? 'warning' : 'ok'}>
          <dt>
            <Icon name={isRisk ? 'warning' : 'check'} />
            {topic}
            {isRisk && <span class="visually-hidden">, a risk</span>}
          </dt>
          <dd>
            {earlier[at]!.text !== text && <del>{earlier[at]!.text}</del>}
            {text}
          </dd>
        </div>
      ))}
    </dl>
  )
}
