// What the Rust side (src/host.rs) offers to the modules of this directory. Bytes pass to it in hexadecimal.

type Doc = Record<string, any>;

/** The documents of a write command. `send` takes as many from `start` on as fit a message, and sets `end`. */
type Batch = { field: string; items: Doc[]; start: number; end?: number };

/** Replacements for the functions of `__host` with these names. This `revive` also receives int32 and double values. */
type Conversions = Partial<Pick<typeof __host, 'describe' | 'revive'>> & { omitsUndefined?: boolean };

/** The connections of one `Mongo` object. */
interface Link {
  /** The connection string, without credentials. */
  uri: string;
  database: string;
  isDirect: boolean;
  /** An option of the connection string. */
  option(name: string): string | undefined;
  /** Returns the reply, even if the command failed. */
  send(request: { database: string; command: Doc; batch?: Batch; readPreference: string; retryable: boolean } & Conversions): Doc;
  /** Connects again with these credentials, or with none. A failure leaves the link as it was. */
  logIn(login: { user?: string; pwd?: string; authSource?: string; authMechanism?: string }): void;
  close(): void;
}

/** The common cases of some built-in functions, in Rust. */
interface Shortcuts {
  /** Whether local time is always UTC. */
  isUtc: boolean;
  /** A function that calls `general` in the other cases. `name` is `Date` or one such as `Date.setHours`; see src/shortcuts.rs. */
  before(name: string, general: Function, original: Function, inUtc?: boolean): any;
  /** While this is set, every use of local time is left to the general function. */
  setZoneReplaced(isReplaced: boolean): void;
}

declare const __host: {
  /** Whether the shell was started as `mongo`. */
  legacy: boolean;
  interactive: boolean;
  colors: boolean;
  json?: string;
  apiVersion?: string;
  apiStrict?: boolean;
  apiDeprecationErrors?: boolean;
  /** The name of a script that had invalid bytes. Strings with U+FFFD are then not sent. */
  invalidInput?: string;
  version: string;
  platform: string;
  argv: string[];

  connect(address: string | undefined): Link;
  write(text: string, toStandardError?: boolean): void;
  exit(code: number): never;
  sleep(milliseconds: number): void;
  password(): string;
  environment(): Record<string, string>;
  hostname(): string;
  cwd(): string;

  /** Turns shell input, such as `use NAME`, into JavaScript. */
  rewrite(source: string): string;
  evaluate(code: string, name: string): any;
  /** The exports of a module that is compiled on first use; see `LAZY_MODULES` in src/engine.rs. */
  module(name: string): Doc;
  /** Runs the callbacks of settled promises. */
  runJobs(): void;

  /** The operators of a `filter`, an `update`, a `stage` or an `expression`. */
  operators(role: string): string[];

  shortcuts(date: DateConstructor): Shortcuts;

  readFile(path: string): Uint8Array;
  readScript(path: string): string;
  writeFile(path: string, hex: string, append: boolean): void;
  listDirectory(path: string): string[];
  isDirectory(path: string): boolean;

  objectId(): string;
  uuid(): Uint8Array;
  /** The canonical text of a decimal128, if the text is one. */
  decimal(text: string): string | undefined;
  md5(text: string): Uint8Array;
  utf8Encode(text: string): Uint8Array;
  utf8Decode(hex: string): string;
  bsonSize(document: Doc): number;

  // Set by the modules, and called by the Rust side.
  describe(value: any): any[];
  revive(type: number, first: any, second: any): any;
  trackRejection(promise: Promise<any>, reason: any, isHandled: boolean): void;
};

declare const performance: { now(): number };

// QuickJS has these, and TypeScript's library does not yet.
interface Uint8Array {
  toHex(): string;
  toBase64(): string;
}
interface Uint8ArrayConstructor {
  fromHex(text: string): Uint8Array;
  fromBase64(text: string): Uint8Array;
}
