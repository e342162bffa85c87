import { componentCacheHandler } from '../../../src/client/adapters/next.ts'
import { connect } from '../../../src/client/connect.ts'

export default componentCacheHandler(connect({ endpoints: [process.env.STORE_URL], timeoutMs: 60_000 }))
