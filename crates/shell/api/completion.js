// Tab completion. Only names are evaluated, never a call; field names come from the first documents of the collection.

import { Collection } from './collection.js';
import { AggregationCursor, FindCursor } from './cursor.js';
import { Database } from './database.js';
import { SHOW, memberNames, scope } from './globals.js';

const SAMPLE = { limit: -50, maxTimeMS: 1000, raw: false };
/** Bounds the work for documents with long arrays or with data in their field names. */
const SAMPLE_VALUES_MAX = 20_000;

/** @typedef {'filter' | 'update' | 'stage' | 'expression' | 'fields' | 'other'} Role */

/**
 * An open bracket.
 * @typedef {object} Frame
 * @property {string} bracket
 * @property {Role} role
 * @property {string} name The method that `(` calls, or the field whose value the bracket starts.
 * @property {number} commas
 * @property {string} [key] The field whose value is being written.
 * @property {Collection} [collection]
 */

/** @type {[RegExp, Role[]][]} The roles of each method's arguments. */
const ARGUMENTS = [
  [/^(aggregate|watch)$/, ['stage', 'stage']],
  [/^(update|findOneAndUpdate)/, ['filter', 'update']],
  [/^(find|findOne|replaceOne|findOneAndReplace)$/, ['filter', 'fields']],
  [/^(count|delete|remove|findOneAndDelete)/, ['filter']],
  [/^distinct$/, ['fields', 'filter']],
  [/^(insert|sort$|projection$|hint$|min$|max$)|Index/, ['fields']],
];

/** @type {[RegExp, Role][]} The fields that change the role of their value. */
const FIELDS = [
  [/^(\$match|\$pull|filter|query|partialFilterExpression|validator)$/, 'filter'],
  [/^\$expr$/, 'expression'],
  [/^pipeline$/, 'stage'],
  [/^update$/, 'update'],
  [/^(\$sort|sort|projection|document)$/, 'fields'],
];

/** The operators that the server handles outside the registries of `__host.operators`. */
const OTHER_OPERATORS = {
  filter: '$box $center $centerSphere $geometry $maxDistance $minDistance $near $nearSphere $polygon $search',
  update: '$each $position $slice $sort',
  stage: '$changeStream $collStats $currentOp $indexStats $listSearchIndexes $merge $out $planCacheStats',
  expression: `$covariancePop $covarianceSamp $denseRank $derivative $documentNumber $expMovingAvg $integral $linearFill $locf $rank
    $shift`,
  fields: '$elemMatch $meta $slice',
};

/** @type {(path: string) => any} */
const valueOf = path => path.split('.').reduce((it, name) => it?.[name], scope);

/** @type {(parent: Frame, bracket: string) => Role} */
function roleWithin(parent, bracket) {
  const { key = '', name, commas } = parent;
  let { role } = parent;
  if (parent.bracket === '(') role = ARGUMENTS.find(([methods]) => methods.test(name))?.[1][commas] ?? 'other';
  else if (name === '$facet') role = 'stage';
  else if (key) {
    // In a filter or an update, a name without `$` is the user's field.
    const isKeyword = key.startsWith('$') || role === 'other' || role === 'expression';
    role = FIELDS.find(([names]) => isKeyword && names.test(key))?.[1] ?? (role === 'stage' ? 'expression' : role);
  }
  return role === 'update' && bracket === '[' && parent.role !== 'update' ? 'stage' : role;
}

/**
 * The innermost open bracket at the end of the code, the content of an open string, and the chain of calls that has just ended.
 * @type {(code: string) => {frame: Frame, text?: string, calls: string[]}}
 */
function positionIn(code) {
  /** @type {Frame[]} */
  const frames = [{ bracket: '', role: 'other', name: '', commas: 0 }];
  /** @type {string[]} */
  let calls = [];
  let previous = '';
  for (const [token, quote, text, end] of code.matchAll(/\/\/.*|(['"`])((?:\\.|(?!\1)[^\\])*)(\1?)|[\p{L}\d_$.]+|\S/gu)) {
    const frame = frames[frames.length - 1];
    if (quote && !end) return { frame, text, calls };
    if (token === '(') {
      const dot = previous.lastIndexOf('.');
      // A call that starts with a dot continues a chain, and keeps its collection.
      if (dot > 0) {
        const receiver = valueOf(previous.slice(0, dot));
        frame.collection = receiver instanceof Collection ? receiver : frames.at(-2)?.collection;
      }
      if (dot !== 0 && frames.length === 1) calls = [];
      frames.push({ bracket: token, role: 'other', name: previous.slice(dot + 1), commas: 0, collection: frame.collection });
    } else if (token === '{' || token === '[') {
      frames.push({ bracket: token, role: roleWithin(frame, token), name: frame.key ?? '', commas: 0, collection: frame.collection });
    } else if (')]}'.includes(token) && frames.length > 1) {
      frames.pop();
      if (token === ')') calls.push(frame.name);
      if (frame.name === 'getCollection') frames[frames.length - 1].collection = scope.db?.getCollection(previous);
    } else if (token === ',') Object.assign(frame, { commas: frame.commas + 1, key: undefined });
    else if (token === ':') frame.key ??= previous;
    previous = text ?? token;
  }
  return { frame: frames[frames.length - 1], calls };
}

/** @type {(collection: Collection | undefined) => string[]} */
function fieldPaths(collection) {
  if (!collection) return [];
  // Outside the collection's session, because a read would start or could abort its transaction.
  const source = collection.getMongo().getCollection(collection.getFullName());
  /** @type {[string, any][]} Breadth first, so that the limit drops nested fields first. */
  const queue = Array.from(source.find({}, undefined, SAMPLE), document => ['', document]);
  for (const [path, value] of queue) {
    if (value === null || typeof value !== 'object' || value._bsontype) continue;
    for (const name of Object.keys(value).slice(0, SAMPLE_VALUES_MAX - queue.length))
      queue.push([Array.isArray(value) ? path : path ? `${path}.${name}` : name, value[name]]);
  }
  // A stored name must not send control codes to the terminal, or end the string that it is inserted into.
  return queue.map(([path]) => path).filter(path => /^[^\p{C}'"`\\]+$/u.test(path));
}

/** @type {(frame: Frame, word: string, text?: string) => string[]} The names that can follow in a document or a string. */
function documentNames({ role, bracket, key, name, commas, collection }, word, text) {
  const isKey = bracket === '{' && key === undefined;
  const typed = (text ?? '') + word;
  const wantsOperator = typed.startsWith('$') || role === 'stage' || (role === 'update' && ['', 'update'].includes(name));
  if (isKey && role !== 'other' && wantsOperator) return [...__host.operators(role), ...OTHER_OPERATORS[role].split(/\s+/)];
  if (text === undefined) return fieldPaths(collection).filter(path => /^[\p{L}_][\p{L}\d_$]*$/u.test(path));
  const isPath = isKey || typed.startsWith('$') || (name === 'distinct' && commas === 0);
  return isPath ? fieldPaths(collection).map(path => (typed.startsWith('$') ? `$${path}` : path)) : [];
}

/** @type {(head: string, word: string) => string[]} */
function candidates(head, word) {
  if (/^\s*show\s+$/.test(head)) return Object.keys(SHOW);
  if (/^\s*use\s+$/.test(head)) return scope.db.getMongo().getDBNames();
  const { frame, text, calls } = positionIn(head);
  if (text !== undefined) {
    /** @type {string[]} */
    const names = frame.name === 'getCollection' ? scope.db.getCollectionNames() : documentNames(frame, word, text);
    return names.filter(name => name.startsWith(text)).map(name => name.slice(text.length));
  }
  if (!head.endsWith('.'))
    return frame.bracket === '{' && frame.key === undefined && frame.role !== 'other' ? documentNames(frame, word) : memberNames(scope);
  if (/\)\s*\.$/.test(head)) {
    /** @type {Doc} */
    const results = { find: FindCursor, aggregate: AggregationCursor, getCollection: Collection, getSiblingDB: Database };
    return memberNames(results[calls.findLast(name => Object.hasOwn(results, name)) ?? '']?.prototype);
  }
  const object = valueOf(head.match(/(?<![\w$.)\]])[\w$.]+(?=\.$)/)?.[0] ?? '');
  return [...memberNames(object), ...(object instanceof Database ? object.getCollectionNames() : [])];
}

/** @type {(head: string, word: string) => string[]} The completions of `word`, where `head` is the statement before it. */
export const complete = (head, word) => [...new Set(candidates(head, word))].filter(name => name.startsWith(word)).sort();
