/** Calls the HTTP API of the node that served the page. */

/** A problem document of the API, or a request that got no response (status 0). */
export class ApiError extends Error {
  readonly status: number
  readonly code: string

  constructor(status: number, code: string, message: string) {
    super(message)
    this.status = status
    this.code = code
  }
}

export type RequestOptions = {
  /** Undefined parameters are left out. */
  readonly query?: Readonly<Record<string, string | number | undefined>>
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: BodyInit
  readonly signal?: AbortSignal | undefined
  readonly timeoutMs?: number
  /** Statuses above 299 that the caller handles, such as 300 and 404 for a key. */
  readonly allow?: readonly number[]
}

type Credentials = { readonly authorization: string; onRefused(): void }
let credentials: Credentials | undefined

/** Sets the `Authorization` header of later requests, and what to do when the node refuses it. */
export function setCredentials(next: Credentials | undefined): void {
  credentials = next
}

/**
 * Sends a request to a path such as `/v1/buckets`.
 * @throws ApiError
 */
export async function request(method: string, path: string, options: RequestOptions = {}): Promise<Response> {
  const { query = {}, headers, body = null, signal, timeoutMs = 60_000, allow } = options
  const sent = headers?.['Authorization'] === undefined ? credentials : undefined
  const parameters = Object.entries(query).flatMap(([name, value]) =>
    value === undefined ? [] : [`${name}=${encodeURIComponent(value)}`],
  )
  // Relative, so that the console also works below a path of a proxy.
  const url = `.${path}${parameters.length > 0 ? '?' : ''}${parameters.join('&')}`
  const response = await fetch(url, {
    method,
    body,
    headers: { ...(sent?.authorization ? { Authorization: sent.authorization } : {}), ...headers },
    // Otherwise the browser would respond to status 401 with its own password dialog.
    credentials: 'omit',
    cache: 'no-store',
    signal: AbortSignal.any([AbortSignal.timeout(timeoutMs), ...(signal ? [signal] : [])]),
  }).catch(() => failUnreachable(method))
  if (response.ok || allow?.includes(response.status)) return response
  if (response.status === 401 && sent === credentials) sent?.onRefused()
  throw await errorOf(response, method)
}

const adviceAfter = (method: string): string =>
  method === 'GET' ? '' : '. Check whether the change was made before you repeat it'

function failUnreachable(method: string): never {
  throw new ApiError(0, 'UNREACHABLE', `The node at ${location.host} did not respond${adviceAfter(method)}`)
}

export async function errorOf(response: Response, method = 'GET'): Promise<ApiError> {
  // A proxy may respond with a page of its own.
  const problem = await response.json().catch(() => ({}))
  const { code = 'UNREACHABLE', detail = `The request failed with status ${response.status}${adviceAfter(method)}` } =
    problem
  return new ApiError(response.status, code, detail)
}

export async function getJson<Result>(path: string, options?: RequestOptions): Promise<Result> {
  return (await request('GET', path, options)).json().catch(() => failUnreachable('GET'))
}

/**
 * Sends a change, with `document` as its body. An empty response gives undefined. An
 * `Authorization` in `headers` replaces the session for this request.
 */
export async function sendJson<Result>(
  method: string,
  path: string,
  document?: object,
  headers: Readonly<Record<string, string>> = {},
): Promise<Result> {
  const content = document
    ? { body: JSON.stringify(document), headers: { ...headers, 'Content-Type': 'application/json' } }
    : { headers }
  const text = await (await request(method, path, content)).text().catch(() => failUnreachable(method))
  return text === '' ? (undefined as Result) : JSON.parse(text)
}
