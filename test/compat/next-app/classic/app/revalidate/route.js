export { POST } from '../../../app/revalidate/route.js'
