// The entry points of modules that few scripts use. Compiling those modules on first use shortens every start of the shell.

/**
 * Defines each function as a method that calls the function of the same name in an exported object.
 * @type {(target: Doc, module: string, table: string, names: string[]) => Doc}
 */
function delegate(target, module, table, names) {
  for (const name of names) {
    /** @type {Function | undefined} */
    let method;
    /** @type {(this: any, ...values: any[]) => any} */
    target[name] = function (first, second, third, fourth) {
      return (method ??= __host.module(module)[table][name]).call(this, first, second, third, fourth);
    };
  }
  return target;
}

export const EJSON = delegate({}, 'ejson.js', 'EJSON', ['serialize', 'deserialize', 'parse', 'stringify']);

// `locale.js` finds the engine's methods here after they are replaced.
export const ENGINE_METHODS = {
  localeCompare: String.prototype.localeCompare,
  toLocaleString: Date.prototype.toLocaleString,
  toLocaleDateString: Date.prototype.toLocaleDateString,
  toLocaleTimeString: Date.prototype.toLocaleTimeString,
};

delegate(Date.prototype, 'locale.js', 'DATE_METHODS', ['toLocaleString', 'toLocaleDateString', 'toLocaleTimeString']);
delegate(Number.prototype, 'locale.js', 'NUMBER_METHODS', ['toLocaleString']);
delegate(String.prototype, 'locale.js', 'STRING_METHODS', ['localeCompare']);
if (!__host.legacy) {
  // An assignment would create an enumerable property, since only `Object.prototype` has this method.
  Object.defineProperty(BigInt.prototype, 'toLocaleString', {
    value: Number.prototype.toLocaleString,
    writable: true,
    configurable: true,
  });
  delegate(String.prototype, 'locale.js', 'STRING_METHODS', ['toLocaleLowerCase', 'toLocaleUpperCase']);
}
