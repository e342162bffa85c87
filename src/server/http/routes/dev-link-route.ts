/**
 * The route that simulates a network partition between the sites of `sunwise dev --sites`, and
 * heals it. A button in the web console calls it. Other nodes do not have this route.
 */
import { flag } from '../../../base/json-schema.ts'
import { devLinkSchema } from '../../../cluster/status.ts'
import { bodySchema } from '../requests/json-body.ts'
import { jsonResponse, type Route, responding } from '../route.ts'

export const devLinkRoute: Route<{ readonly isCut: boolean }> = {
  operationId: 'setDevLink',
  method: 'PUT',
  path: '/dev/link',
  access: 'admin',
  summary: 'Cuts or heals the link between the sites',
  body: bodySchema({ isCut: flag }, ['isCut']),
  responses: { 200: jsonResponse('The new state of the link', devLinkSchema) },
  handle: (request, { body }) => request.httpContext.services.setDevLink!(body.isCut, responding(request)),
}
