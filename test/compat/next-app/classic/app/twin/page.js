export { default } from '../plain/page.js'
