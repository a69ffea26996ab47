// The parts of Node.js that Deno and Bun have too. An import would keep browsers and bundlers from loading the package.

interface Builtins {
  async_hooks: typeof import("node:async_hooks");
  crypto: typeof import("node:crypto");
  dns: typeof import("node:dns");
  fs: typeof import("node:fs");
  https: typeof import("node:https");
  tls: typeof import("node:tls");
}

type Permission = { name: "env"; variable: string } | { name: "read"; path: string };

interface Runtime {
  process?: { env?: Record<string, string | undefined>; getBuiltinModule?: (name: string) => unknown };
  Deno?: { permissions?: { querySync?: (permission: Permission) => { state: string } } };
}

const runtime = globalThis as Runtime;

/** Returns nothing if the runtime lacks the module, as a browser does. */
export function builtin<Name extends keyof Builtins>(name: Name): Builtins[Name] | undefined {
  return runtime.process?.getBuiltinModule?.(`node:${name}`) as Builtins[Name] | undefined;
}

/** Runs work for several callers in the async context of none, so that it cannot take the credentials or the trace of one. */
export const outsideOfCalls: (work: () => void) => void = builtin("async_hooks")?.AsyncLocalStorage.snapshot() ?? ((work) => work());

/** For the options that name files. */
export function requireBuiltin<Name extends keyof Builtins>(name: Name): Builtins[Name] {
  const found = builtin(name);
  if (found) return found;
  throw new TypeError(`files of certificates and tokens need node:${name}, which this runtime lacks: give the options token and fetch`);
}

/** Deno would ask its user about anything else. */
export function isPermitted(permission: Permission): boolean {
  return (runtime.Deno?.permissions?.querySync?.(permission).state ?? "granted") === "granted";
}

export function environmentVariable(variable: string): string | undefined {
  return isPermitted({ name: "env", variable }) ? runtime.process?.env?.[variable] : undefined;
}
