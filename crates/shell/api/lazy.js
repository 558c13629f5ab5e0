// The entry points of modules that few scripts use. Compiling those modules on first use shortens every start of the shell.

import { shortcuts } from './date.js';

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

/** @type {(type: Function, names: string[]) => void} */
function addShortcuts({ name: type, prototype }, names) {
  for (const name of names) prototype[name] = shortcuts.before(`${type}.${name}`, prototype[name]);
}

export const EJSON = delegate({}, 'ejson.js', 'EJSON', ['serialize', 'deserialize', 'parse', 'stringify']);

// `locale.js` finds the engine's methods here after they are replaced.
export const ENGINE_METHODS = {
  localeCompare: String.prototype.localeCompare,
  toLocaleString: Date.prototype.toLocaleString,
  toLocaleDateString: Date.prototype.toLocaleDateString,
  toLocaleTimeString: Date.prototype.toLocaleTimeString,
};

const DATE_FORMATS = ['toLocaleString', 'toLocaleDateString', 'toLocaleTimeString'];
const CASES = ['toLocaleLowerCase', 'toLocaleUpperCase'];

delegate(Date.prototype, 'locale.js', 'DATE_METHODS', DATE_FORMATS);
delegate(Number.prototype, 'locale.js', 'NUMBER_METHODS', ['toLocaleString']);
delegate(String.prototype, 'locale.js', 'STRING_METHODS', ['localeCompare']);
if (!__host.legacy) {
  // An assignment would create an enumerable property, since only `Object.prototype` has this method.
  Object.defineProperty(BigInt.prototype, 'toLocaleString', {
    value: shortcuts.before('BigInt.toLocaleString', Number.prototype.toLocaleString),
    writable: true,
    configurable: true,
  });
  delegate(String.prototype, 'locale.js', 'STRING_METHODS', CASES);
  addShortcuts(String, CASES);
  addShortcuts(Date, DATE_FORMATS);
}
