// Errors under the names that mongosh gives them, since scripts test `name`, `code` and `codeName`.

/** @type {(name: string, message: string, fields?: Doc) => Error & Doc} */
export function named(name, message, fields) {
  const error = Object.assign(new Error(message), fields);
  return Object.defineProperty(error, 'name', { value: name, writable: true, configurable: true });
}

/** @type {(message: string) => Error} */
export const invalid = message => named('MongoshInvalidInputError', message);

/** @type {(what: string) => Error} */
export const unsupported = what => named('MongoshUnimplementedError', `${what} is not supported by this shell`);

/**
 * The error of a failed command, or of one write.
 * @type {(reply: Doc, name?: string) => Error & Doc}
 */
export function serverError(reply, name = 'MongoServerError') {
  const { errmsg, ...fields } = reply;
  const error = named(name, errmsg ?? 'unknown error', fields);
  return Object.defineProperties(error, {
    errmsg: { value: errmsg },
    errorResponse: { value: reply },
    errorLabels: { value: reply.errorLabels ?? [], writable: true },
    hasErrorLabel: { value: (/** @type {string} */ label) => reply.errorLabels?.includes(label) ?? false },
  });
}

/**
 * Returns the reply, unless the command or its write concern failed.
 * @type {(reply: Doc) => Doc}
 */
export function checked(reply) {
  if (!Number(reply.ok)) throw serverError(reply);
  if (!reply.writeConcernError) return reply;
  const fields = { ...pick(reply, ['errorLabels']), ...reply.writeConcernError, result: reply };
  throw serverError(fields, 'MongoWriteConcernError');
}

/** @type {(method: string, ...values: any[]) => void} */
export function required(method, ...values) {
  const position = values.indexOf(undefined);
  if (position >= 0) throw invalid(`Missing required argument at position ${position} (${method})`);
}

/**
 * Defines methods that mongosh has and this shell lacks, so that a call fails with the method's name.
 * @type {(object: object, owner: string, names: string) => void}
 */
export function lacks(object, owner, names) {
  for (const name of names.split(/\s+/)) {
    const value = () => {
      throw unsupported(`${owner}${name}()`);
    };
    Object.defineProperty(object, name, { value: Object.assign(value, { isMissing: true }), writable: true, configurable: true });
  }
}

const RECENT_NAMES_MAX = 100;
/** @type {Set<string>} Properties that scripts have read from the shell's objects and that are not methods. */
export const recentNames = new Set();

/** @param {string} name */
export function noteName(name) {
  recentNames.delete(name);
  recentNames.add(name);
  if (recentNames.size > RECENT_NAMES_MAX) recentNames.delete([...recentNames][0]);
}

/**
 * Records the unknown properties of an object or prototype, because QuickJS does not say what "is not a function".
 * @param {object} object
 * @param {(receiver: any, name: string) => any} [fallback] The value of an unknown property.
 */
export function noteUnknownNames(object, fallback) {
  /** @type {(target: object, name: string | symbol, receiver: any) => any} */
  function get(target, name, receiver) {
    if (typeof name !== 'string' || name in target) return Reflect.get(target, name, receiver);
    noteName(name);
    return fallback?.(receiver, name);
  }
  Object.setPrototypeOf(object, new Proxy(Object.create(Object.getPrototypeOf(object)), { get }));
}

/**
 * Rejects the options that the shell lacks and that cannot be ignored, because the operation would then change other data.
 * @type {(options: Doc | undefined, ...others: string[]) => void}
 */
export function rejectOptions(options, ...others) {
  if (options == null) return;
  if (options.session) throw invalid('the option session is not supported; use session.getDatabase()');
  // mongosh explains an operation instead of running it even for `explain: false`.
  const name = others.find(it => (it === 'explain' && !__host.legacy ? options[it] != null : options[it]));
  if (name) throw unsupported(`the option ${name}`);
}

/**
 * The options, for reading those that only mongosh has. The legacy dialect ignores them.
 * @type {(options: Doc | undefined) => Doc | undefined}
 */
export const mongoshOnly = options => (__host.legacy ? undefined : options);

/**
 * The named options that have a value. Like a driver, the shell ignores the others.
 * @type {(options: Doc | null | undefined, names: string[]) => Doc}
 */
export function pick(options, names) {
  /** @type {Doc} */
  const picked = {};
  if (options != null) for (const name of names) if (options[name] != null) picked[name] = options[name];
  return picked;
}
