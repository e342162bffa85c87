import { incrementalCacheHandler } from 'sunwise/next'
import { newClient } from './store.js'

export default incrementalCacheHandler(newClient())
