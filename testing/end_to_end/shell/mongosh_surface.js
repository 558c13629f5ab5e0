// Lists what `cstore shell` exposes, so that `methods.py` can demand a case for each name.
/* exported printSurface */

/**
 * Prints the public names of each owner. A name that an owner inherits from an earlier one is listed only there, and a global object
 * with members that is not an owner is listed under its own name.
 * @param {string[]} owners Expressions.
 * @param {string[]} standard The global names of JavaScript itself.
 */
function printSurface(owners, standard) {
  // QuickJS's own globals that some versions of Node.js lack.
  const engine = 'AsyncDisposableStack DisposableStack DOMException Float16Array InternalError Iterator SuppressedError'.split(' ');
  const seen = new Set([Object.prototype, Function.prototype, Uint8Array.prototype, Object.getPrototypeOf(Uint8Array.prototype)]);
  function members(object) {
    const names = [];
    for (let it = object; it != null && !seen.has(it); it = Object.getPrototypeOf(it)) {
      // An alias of a constructor is a proxy, which has the same `prototype`.
      const identity = typeof it === 'function' ? (it.prototype?.constructor?.name ?? it) : it;
      if (seen.has(identity)) break;
      seen.add(identity);
      for (const [name, { value }] of Object.entries(Object.getOwnPropertyDescriptors(it))) {
        const isBuiltIn = typeof it === 'function' && ['length', 'name', 'prototype'].includes(name);
        if (!/^(_|constructor$)/.test(name) && !isBuiltIn && !(typeof value === 'function' && Object.hasOwn(value, 'isMissing')))
          names.push(name);
      }
    }
    return names;
  }
  const surface = Object.fromEntries(owners.map(owner => [owner, members(new Function('c', `return ${owner}`)(db.c))]));
  surface.globalThis = surface.globalThis.filter(name => ![...standard, ...engine, ...owners, 'printSurface'].includes(name));
  for (const name of surface.globalThis) surface[name] = members(globalThis[name]);
  print(JSON.stringify(surface));
}
