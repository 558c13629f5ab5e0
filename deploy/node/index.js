// Temporary Collection Store replica sets for tests; index.d.ts documents the API. CommonJS, so that Jest can load it too.
'use strict';

const { spawn } = require('node:child_process');
const { randomInt } = require('node:crypto');
const dgram = require('node:dgram');
const { once } = require('node:events');
const net = require('node:net');
const path = require('node:path');

const binary = path.join(__dirname, 'bin', 'cstore');

const SUPERVISOR = path.join(__dirname, 'supervise.sh');
// `cstore dev` derives each member's admin and peer ports from its client port.
const PORT_OFFSETS = [0, 1_000, 10_000];
// All derived ports stay below 32768, where the ports of outgoing connections begin.
const BASE_PORT_MIN = 10_000;
const BASE_PORT_MAX = 22_000;
const PORT_ATTEMPTS_MAX = 200;

class StartError extends Error {
  name = 'StartError';
}

/** @type {typeof import('./index').startReplicaSet} */
async function startReplicaSet({ members = 1, flags = [] } = {}) {
  if (members !== 1 && members !== 3) throw new RangeError(`members must be 1 or 3, not ${JSON.stringify(members)}`);
  if (!Array.isArray(flags)) throw new TypeError('flags must be an array of strings');
  const { basePort, release } = await reservePorts(members);
  try {
    return await supervise([`--nodes=${members}`, `--base-port=${basePort}`, '--', ...flags], release);
  } catch (error) {
    release();
    throw error;
  }
}

/**
 * @param {string[]} options of `cstore dev`
 * @param {() => void} releasePorts
 * @returns {Promise<import('./index').ReplicaSet>}
 */
async function supervise(options, releasePorts) {
  const supervisor = spawn('/bin/sh', [SUPERVISOR, binary, ...options], { detached: true, stdio: ['pipe', 'pipe', 'ignore'] });
  await once(supervisor, 'spawn');
  const closed = new Promise((resolve) => supervisor.on('close', resolve));

  // `cstore dev` prints the connection string once it is ready, or exits after a minute.
  const uri = await new Promise((resolve, reject) => {
    let output = '';
    supervisor.stdout.setEncoding('utf8').on('data', (text) => {
      output += text;
      const found = /^(mongodb:\/\/.*)\n/.exec(output);
      if (found) resolve(found[1]);
    });
    closed.then(() => reject(new StartError(`cstore did not start:\n${output.trim()}`)));
  });

  const handles = [supervisor, /** @type {net.Socket} */ (supervisor.stdout)];
  for (const handle of handles) handle.unref();
  const stop = async () => {
    for (const handle of handles) handle.ref();
    supervisor.stdin.destroy();
    await closed;
    releasePorts();
  };
  return { uri, stop, [Symbol.asyncDispose]: stop };
}

/**
 * Finds a base port whose TCP ports are free. UDP sockets on the same ports keep other replica sets from choosing them.
 * @param {number} members
 */
async function reservePorts(members) {
  for (let attempt = 0; attempt < PORT_ATTEMPTS_MAX; attempt++) {
    const basePort = randomInt(BASE_PORT_MIN, BASE_PORT_MAX);
    /** @type {dgram.Socket[]} */
    const sockets = [];
    const release = () => sockets.splice(0).forEach((socket) => socket.close());
    try {
      for (let member = 0; member < members; member++) {
        for (const offset of PORT_OFFSETS) {
          const port = basePort + member + offset;
          const socket = dgram.createSocket('udp4').unref();
          sockets.push(socket);
          await once(socket.bind({ address: '127.0.0.1', port, exclusive: true }), 'listening');
          const probe = net.createServer();
          await once(probe.listen({ host: '127.0.0.1', port, exclusive: true }), 'listening');
          await once(probe.close(), 'close');
        }
      }
      return { basePort, release };
    } catch (cause) {
      release();
      const { code, message } = /** @type {NodeJS.ErrnoException} */ (cause);
      if (code !== 'EADDRINUSE') throw new StartError(`cannot reserve a port on 127.0.0.1: ${message}`, { cause });
    }
  }
  throw new StartError(`no free ports on 127.0.0.1 after ${PORT_ATTEMPTS_MAX} attempts`);
}

module.exports = { binary, StartError, startReplicaSet };
