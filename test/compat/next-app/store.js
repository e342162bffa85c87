import { connect } from 'sunwise/client'

/** `STORE_TIMEOUT_MS` is empty for the default. */
export const newClient = () =>
  connect({ endpoints: [process.env.STORE_URL], timeoutMs: Number(process.env.STORE_TIMEOUT_MS) || undefined })
