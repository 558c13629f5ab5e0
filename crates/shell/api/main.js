// The entry points for the Rust side. Those that run scripts report errors themselves, and return an exit code.

import { Database } from './database.js';
import { recentNames } from './errors.js';
import { connect, scope } from './globals.js';
import { inspect } from './inspect.js';
import { EJSON } from './lazy.js';
import { print, textOf } from './output.js';
import { finishJobs, path, settled } from './runtime.js';

/** The legacy shell's exit codes for errors in `--eval` and in a file. */
const [LEGACY_EVAL_FAILED, LEGACY_FILE_FAILED] = [252, 253];

/** @type {Map<string, string>} The code of each script, for error messages. */
const sources = new Map();

/** @type {(source: string, name: string) => any} */
function evaluate(source, name) {
  const code = __host.rewrite(source);
  sources.set(name, code);
  return settled(__host.evaluate(code, name));
}

scope.load = (/** @type {string} */ file) => {
  const { __filename, __dirname } = scope;
  Object.assign(scope, { __filename: path.resolve(file), __dirname: path.dirname(path.resolve(file)) });
  try {
    evaluate(__host.readScript(file), file);
  } finally {
    Object.assign(scope, { __filename, __dirname });
  }
  return true;
};

/**
 * The innermost script on an error's stack. QuickJS's columns are too inexact to report.
 * @type {(error: Error) => {name: string, line: string} | undefined}
 */
function origin(error) {
  const frames = [...String(error.stack).matchAll(/at (?:.*? \()?(.*):(\d+):\d+\)?$/gm)];
  return frames.map(([, name, line]) => ({ name, line })).find(frame => sources.has(frame.name));
}

/** @type {(error: Error, code?: string) => string} */
function messageOf({ message }, code) {
  const callee = message === 'not a function' && [...recentNames].findLast(name => code?.includes(`.${name}(`));
  return callee ? `${callee} is ${message}` : message;
}

/**
 * The code itself is not quoted, since it may contain a password.
 * @type {(error: any, showsCode?: boolean) => string}
 */
function describe(error, showsCode) {
  if (!(error instanceof Error)) return `Error: ${textOf(error)}`;
  const { codeName, errInfo } = /** @type {Doc} */ (error);
  const at = origin(error);
  const message = messageOf(error, at && sources.get(at.name));
  const lines = [`${error.name}${showsCode && codeName ? `[${codeName}]` : ''}: ${message}`];
  if (errInfo) lines.push(`Additional information: ${inspect(errInfo)}`);
  if (at && (!at.name.startsWith('<') || at.line !== '1')) lines.push(`    at ${at.name}:${at.line}`);
  return lines.join('\n');
}

/** @param {any} value */
const printJson = value => print(EJSON.stringify(value, null, 2, { relaxed: __host.json === 'relaxed' }));

/** @type {(action: () => void, legacyCode: number) => number} */
function reporting(action, legacyCode) {
  try {
    action();
    finishJobs();
    return 0;
  } catch (error) {
    if (__host.json) printJson(error);
    else __host.write(`${describe(error)}\n`, !__host.legacy);
    return __host.legacy ? legacyCode : 1;
  }
}

/** @param {any} value */
function printResult(value) {
  const text = value === undefined ? '' : textOf(value);
  if (text !== '') print(text);
}

/** @type {(uri: string) => number} */
export const start = uri => reporting(() => (scope.db = connect(uri)), 1);

/** @type {(source: string, isLast: boolean) => number} */
export const runEval = (source, isLast) =>
  reporting(() => {
    const value = evaluate(source, '<eval>');
    if (isLast) (__host.json ? printJson : printResult)(value);
  }, LEGACY_EVAL_FAILED);

/** @type {(file: string) => number} */
export const runFile = file => reporting(() => scope.load(file), LEGACY_FILE_FAILED);

/**
 * Runs a statement of standard input. Only in the legacy shell does the last one decide the exit code.
 * @type {(source: string, hasInvalidBytes?: boolean) => number}
 */
export function runStatement(source, hasInvalidBytes) {
  if (hasInvalidBytes) __host.invalidInput = 'standard input';
  try {
    printResult(evaluate(source, '<input>'));
    finishJobs();
    return 0;
  } catch (error) {
    print(`Uncaught ${describe(error, true)}`);
    return __host.legacy ? 1 : 0;
  }
}

/** The exit code after all scripts have succeeded. */
export const exitCode = () => Number(scope.process?.exitCode ?? 0) & 255;

/**
 * Whether more lines could complete the statement: the parser fails only after its end.
 * @type {(source: string) => boolean}
 */
export function isIncomplete(source) {
  const code = __host.rewrite(source);
  try {
    new Function(code);
    return false;
  } catch (/** @type {any} */ error) {
    // `new Function` puts two lines before the code.
    return Number(String(error.stack).match(/:(\d+):\d+/)?.[1]) > code.trimEnd().split('\n').length + 2;
  }
}

export function greet() {
  const connected = scope.db instanceof Database && `, connected to ${scope.db.getMongo()}`;
  print(`Collection Store shell ${__host.version}${connected || ''}\nType "help" for help.`);
}

export function prompt() {
  const { db } = scope;
  if (scope.prompt !== undefined) return String(typeof scope.prompt === 'function' ? scope.prompt() : scope.prompt);
  if (!(db instanceof Database)) return '> ';
  if (!db._mongo._isDirect) return `[${db._mongo.getReadPrefMode()}] ${db}> `;
  const { setName, isWritablePrimary, secondary, arbiterOnly } = db._mongo._send('admin', { hello: 1 }, {});
  return setName
    ? `${setName} [direct: ${isWritablePrimary ? 'primary' : secondary ? 'secondary' : arbiterOnly ? 'arbiter' : 'other'}] ${db}> `
    : `${db}> `;
}

/** @type {(head: string, word: string) => string[]} */
export const complete = (head, word) => __host.module('completion.js').complete(head, word);
