import { incrementalCacheHandler } from '../../../src/client/adapters/next.ts'
import { connect } from '../../../src/client/connect.ts'

export default incrementalCacheHandler(connect({ endpoints: [process.env.STORE_URL], timeoutMs: 60_000 }))
