// The entry points of modules that few scripts use. Compiling those modules on first use shortens every start of the shell.

import { shortcuts } from './date.js';

/**
 * A method that calls the function of the same name in an exported object.
 * @type {(module: string, table: string, name: string) => (this: any, ...values: any[]) => any}
 */
function delegate(module, table, name) {
  /** @type {Function | undefined} */
  let method;
  return function (first, second, third, fourth) {
    return (method ??= __host.module(module)[table][name]).call(this, first, second, third, fourth);
  };
}

/** @type {Doc} `ejson.js` replaces these methods when it is compiled. */
export const EJSON = {};
for (const name of ['serialize', 'deserialize', 'parse', 'stringify']) EJSON[name] = delegate('ejson.js', 'METHODS', name);

/** @type {Doc} `locale.js` finds the engine's methods here after they are replaced. */
export const ENGINE_METHODS = {};

/** @type {(type: Function, table: string, names: string[], hasShortcut?: boolean) => void} */
function replace({ name: type, prototype }, table, names, hasShortcut = true) {
  for (const name of names) {
    const [general, original] = [delegate('locale.js', table, name), prototype[name]];
    ENGINE_METHODS[`${type}.${name}`] = original;
    const value = hasShortcut ? shortcuts.before(`${type}.${name}`, general, original) : general;
    // An assignment would create an enumerable property where the method is inherited.
    Object.defineProperty(prototype, name, { value, writable: true, configurable: true });
  }
}

replace(Date, 'DATE_METHODS', ['toLocaleString', 'toLocaleDateString', 'toLocaleTimeString'], !__host.legacy);
replace(Number, 'NUMBER_METHODS', ['toLocaleString']);
replace(String, 'STRING_METHODS', ['localeCompare'], !__host.legacy);
if (!__host.legacy) {
  replace(BigInt, 'NUMBER_METHODS', ['toLocaleString']);
  replace(String, 'STRING_METHODS', ['toLocaleLowerCase', 'toLocaleUpperCase']);
}
