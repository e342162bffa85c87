/**
 * The route that simulates a network partition between the sites of `sunwise dev --sites`, and
 * heals it. A button in the web console calls it. Other nodes do not have this route.
 */
import { bodySchema } from '../requests/json-body.ts'
import { jsonResponse, type Route, responding } from '../route.ts'
import { flag, integer, text, whole } from '../schemas/schemas.ts'

export const devLinkRoute: Route<{ readonly isCut: boolean }> = {
  operationId: 'setDevLink',
  method: 'PUT',
  path: '/dev/link',
  access: 'admin',
  summary: 'Cuts or heals the link between the sites',
  body: bodySchema({ isCut: flag }, ['isCut']),
  responses: {
    200: jsonResponse('The new state of the link', whole({ site: text, isCut: flag, roundTripMs: integer })),
  },
  handle: (request, { body }) => request.httpContext.services.setDevLink!(body.isCut, responding(request)),
}
