import { componentCacheHandler } from 'sunwise/next'
import { newClient } from './store.js'

export default componentCacheHandler(newClient())
