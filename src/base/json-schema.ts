/**
 * Builds JSON Schemas that also give a type. `objectOf({ name: text, site: optional(text) })` is a
 * schema for the OpenAPI document, and its `JsonOf` is `{ name: string; site?: string }`. A document
 * that is declared in this way cannot have a field that its schema lacks.
 */

/**
 * A JSON Schema. In a request body, a field's `description` is also part of its error message, "The
 * field x is not DESCRIPTION" (json-body.ts). `~value` exists only for the compiler.
 */
export type Schema<Value = unknown> = Readonly<Record<string, unknown>> & { readonly '~value'?: Value }
export type ObjectSchema<Value = unknown> = Schema<Value> & {
  readonly properties: Readonly<Record<string, Schema>>
  readonly required: readonly string[]
}
/** The type of the values that a schema describes. */
export type JsonOf<Described extends Schema> = Required<Described>['~value']

type Optional<Value = unknown> = Schema<Value> & { readonly isOptional: true }
type Members = Readonly<Record<string, Schema>>
type Flat<Parts> = { [Name in keyof Parts]: Parts[Name] }
/** The type of an object with these members. */
export type ObjectOf<All extends Members> = Flat<
  { readonly [Name in keyof All as All[Name] extends Optional ? never : Name]: JsonOf<All[Name]> } & {
    readonly [Name in keyof All as All[Name] extends Optional ? Name : never]?: JsonOf<All[Name]>
  }
>

export const text: Schema<string> = { type: 'string' }
export const integer: Schema<number> = { type: 'integer', minimum: 0 }
export const number: Schema<number> = { type: 'number' }
export const boolean: Schema<boolean> = { type: 'boolean' }
export const flag: Schema<boolean> = { ...boolean, description: 'true or false' }
export const positiveInteger: Schema<number> = {
  type: 'integer',
  minimum: 1,
  maximum: Number.MAX_SAFE_INTEGER,
  description: 'a positive integer',
}
export const base64url: Schema<string> = { type: 'string', pattern: '^[A-Za-z0-9_-]*$' }

export const enumOf = <const Value>(values: readonly Value[]): Schema<Value> => ({ enum: values })
export const listOf = <Value>(items: Schema<Value>): Schema<readonly Value[]> => ({ type: 'array', items })
export const anyOf = <All extends Schema[]>(...all: All): Schema<JsonOf<All[number]>> => ({ anyOf: all })
export const orNull = <Value>(schema: Schema<Value>): Schema<Value | null> => ({
  ...schema,
  type: [schema['type'], 'null'],
})

/** Marks a member of `objectOf` that may be missing. JSON leaves out one that is undefined. */
export const optional = <Value>(schema: Schema<Value>): Optional<Value | undefined> => ({ ...schema, isOptional: true })

/** Marks all these members as optional, as `Partial` does. */
export function partial<All extends Members>(members: All): { [Name in keyof All]: Optional<JsonOf<All[Name]>> } {
  return Object.fromEntries(Object.entries(members).map(([name, schema]) => [name, optional(schema)])) as never
}

/** Returns the schema of an object with these members. A later release may add others. */
export function objectOf<All extends Members>(members: All): ObjectSchema<ObjectOf<All>> {
  const entries = Object.entries(members)
  return {
    type: 'object',
    properties: Object.fromEntries(entries.map(([name, { isOptional: _, ...schema }]) => [name, schema])),
    required: entries.flatMap(([name, { isOptional }]) => (isOptional ? [] : name)),
  }
}

/** Names a schema, so that the OpenAPI document lists it once as a component and refers to it. */
export const named = <Value>($id: string, schema: Schema<Value>): Schema<Value> => ({ $id, ...schema })
