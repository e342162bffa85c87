/** Type-checked ways to change the program from outside. Each change lasts until the thread ends. */
import assert from 'node:assert/strict'
import { type ModuleHooks, registerHooks } from 'node:module'

type AnyFunction = (...args: never[]) => unknown
type Class<Instance> = { readonly prototype: Instance }
type MethodName<Instance> = {
  [Name in keyof Instance]: Instance[Name] extends AnyFunction ? Name : never
}[keyof Instance]
type Args<Callee> = Callee extends (...args: infer List) => unknown ? List : never
type Result<Callee> = Callee extends (...args: never[]) => infer Value ? Value : never
type Wrapper<Callee, This = unknown> = (this: This, original: Callee, ...args: Args<Callee>) => Result<Callee>

/** Sends all calls of a method to `wrapper`, which gets the bound original and the arguments. */
export function wrap<Instance, Name extends MethodName<Instance>>(
  { prototype }: Class<Instance>,
  name: Name,
  wrapper: NoInfer<Wrapper<Instance[Name], Instance>>,
): void {
  const original = prototype[name]
  assert.ok(typeof original === 'function', `${String(name)} must be a method, not a field`)
  Object.defineProperty(prototype, name, {
    value(this: Instance, ...args: Args<Instance[Name]>) {
      return wrapper.call(this, original.bind(this), ...args)
    },
  })
}

/** Changes the value that a getter returns. */
export function wrapGetter<Instance, Name extends keyof Instance>(
  { prototype }: Class<Instance>,
  name: Name,
  change: NoInfer<(value: Instance[Name], self: Instance) => Instance[Name]>,
): void {
  const original = Object.getOwnPropertyDescriptor(prototype, name)?.get
  assert.ok(original !== undefined, `${String(name)} must be a getter, not a field`)
  Object.defineProperty(prototype, name, {
    get(this: Instance) {
      return change(original.call(this), this)
    },
  })
}

/** Sends all calls of an exported function to `wrapper`, including calls from its own file. */
export function wrapFunction<Callee extends AnyFunction>(original: Callee, wrapper: NoInfer<Wrapper<Callee>>): void {
  rebind(original, (...args: Args<Callee>) => wrapper(original, ...args))
}

/** Changes the arguments of an exported class's constructor. */
export function withArguments<List extends unknown[]>(
  original: new (...args: List) => object,
  change: NoInfer<(...args: List) => List>,
): void {
  rebind(original, new Proxy(original, { construct: (_, args) => new original(...change(...(args as List))) }))
}

/** Overrides members of the first argument of an exported class's constructor. */
export function withOptions<Options extends object>(
  original: new (options: Options, ...rest: never[]) => object,
  change: NoInfer<(options: Options) => Partial<Options>>,
): void {
  withArguments(original, (options, ...rest) => [overriding(options, change(options)), ...rest])
}

/** Returns a view of `target` with some members replaced. Other users of `target` see no change. */
export function overriding<Target extends object>(target: Target, members: NoInfer<Partial<Target>>): Target {
  return new Proxy(target, {
    get(_, name) {
      if (Object.hasOwn(members, name)) return Reflect.get(members, name)
      const value = Reflect.get(target, name)
      return typeof value === 'function' ? value.bind(target) : value
    },
  })
}

/** Returns a probe that gives the arguments of a method while it runs, and undefined otherwise. */
export function during<Instance, Name extends MethodName<Instance>>(
  owner: Class<Instance>,
  name: Name,
): () => Args<Instance[Name]> | undefined {
  let current: Args<Instance[Name]> | undefined
  wrap(owner, name, (original, ...args) => {
    const outer = current
    current = args
    try {
      return Reflect.apply(original as AnyFunction, undefined, args)
    } finally {
      current = outer
    }
  })
  return () => current
}

/** Makes a method do nothing but return `result` whenever `condition` gives a truthy value. */
export function stubIf<Instance, Name extends MethodName<Instance>>(
  condition: () => unknown,
  owner: Class<Instance>,
  name: Name,
  result: NoInfer<Result<Instance[Name]>>,
): void {
  wrap(owner, name, (original, ...args) =>
    condition() ? result : Reflect.apply(original as AnyFunction, undefined, args),
  )
}

/** For each exported function and class, a function that assigns to its binding. */
export const setters = new Map<object, (replacement: object) => void>()

function rebind(original: { readonly name: string }, replacement: object): void {
  const set = setters.get(original)
  assert.ok(set !== undefined, `${original.name} must be an exported function or class of src/`)
  set(replacement)
  setters.set(replacement, set)
}

/**
 * Only a module itself can assign to its exports. So this hook appends setters to each source
 * module that loads from now on. It is the same for all bugs, which keeps the compile cache valid.
 */
export function collectSetters(): ModuleHooks {
  const sources = new URL('../../src/', import.meta.url).href
  return registerHooks({
    load(url, context, next) {
      const loaded = next(url, context)
      if (!url.startsWith(sources)) return loaded
      const text = String(loaded.source)
      const lines = [...text.matchAll(/^export (?:async )?(?:function|class) (\w+)/gm)].map(
        ([, name]) => `$setters.set(${name}, ($value) => { ${name} = $value })`,
      )
      const head = `import { setters as $setters } from ${JSON.stringify(import.meta.url)}`
      return { ...loaded, source: [text, head, ...lines].join('\n') }
    },
  })
}
