// The entry points of modules that few scripts use. Loading those modules on first use shortens every start of the shell.

import { shortcuts } from './date.js';

/**
 * A method that calls the function of the same name in an object that `locale.js` exports.
 * @type {(table: string, name: string) => (this: any, ...values: any[]) => any}
 */
function delegate(table, name) {
  /** @type {Function | undefined} */
  let method;
  return function (first, second, third) {
    return (method ??= __host.module('locale.js')[table][name]).call(this, first, second, third);
  };
}

/** @type {Doc} */
export const EJSON = {};
for (const name of ['serialize', 'deserialize', 'parse', 'stringify']) {
  /** @type {(...values: any[]) => any} Gives way to the method itself, unless a script has replaced it. */
  const loader = (...values) => {
    const method = __host.module('ejson.js').EJSON[name];
    if (EJSON[name] === loader) Reflect.set(EJSON, name, method);
    return method(...values);
  };
  EJSON[name] = loader;
}

/** @type {Doc} `locale.js` finds the engine's methods here after they are replaced. */
export const ENGINE_METHODS = {};

/** @type {(type: Function, table: string, names: string[], hasShortcut?: boolean) => void} */
function replace({ name: type, prototype }, table, names, hasShortcut = true) {
  for (const name of names) {
    const [general, original] = [delegate(table, name), prototype[name]];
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
