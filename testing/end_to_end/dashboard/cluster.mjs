// Members as processes of their own on loopback: started, killed with -9, started again.
import { spawn } from 'node:child_process';
import { mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';

const PATIENCE = 60_000;
const BASE_PORT = Number(process.env.CSTORE_BASE_PORT ?? 20217);

/** Repeats a question until its answer is not falsy; errors count as no answer yet. */
export async function until(what, ask) {
  const deadline = Date.now() + PATIENCE;
  let last = 'no answer';
  while (Date.now() < deadline) {
    try {
      const answer = await ask();
      if (answer) return answer;
    } catch (error) {
      last = error.message;
    }
    await pause(50);
  }
  throw new Error(`${what}: not within ${PATIENCE / 1000} s; last: ${last}`);
}

export class Cluster {
  /** @param {string} executable @param {number} size @param {{flags?: string[], firstPort?: number}} [options] */
  constructor(executable, size, { flags = [], firstPort = BASE_PORT } = {}) {
    this.executable = executable;
    this.flags = flags;
    this.directory = mkdtempSync(path.join(tmpdir(), 'dashboard-'));
    this.members = Array.from({ length: size }, (_, number) => {
      const address = (kind) => `127.0.0.1:${firstPort + 10 * kind + number}`;
      return { number, client: address(0), admin: address(1), peer: address(2), process: null };
    });
  }

  get uri() {
    return `mongodb://${this.members.map((member) => member.client).join(',')}/?replicaSet=cstore`;
  }

  start(member) {
    const { number, client, admin, peer } = member;
    const log = openSync(path.join(this.directory, `${number}.log`), 'a');
    const joins = number > 0 ? ['--join', this.members[0].peer] : [];
    const flags = ['--data-dir', path.join(this.directory, String(number)), '--listen', client, '--admin-listen', admin, '--peer-listen', peer];
    member.process = spawn(this.executable, ['serve', ...flags, ...joins, ...this.flags], { stdio: ['ignore', log, log] });
  }

  async startAll() {
    for (const member of this.members) {
      this.start(member);
      // The others join the first.
      await until(`${member.client} is ready`, async () => (await fetch(`http://${member.admin}/health/ready`)).ok);
    }
  }

  async kill(member) {
    const { process: running } = member;
    if (!running || running.exitCode !== null || running.signalCode !== null) return;
    const ended = new Promise((resolve) => running.once('exit', resolve));
    running.kill('SIGKILL');
    await ended;
  }

  async end(passed) {
    for (const member of this.members) {
      await this.kill(member);
      if (passed) continue;
      const lines = readFileSync(path.join(this.directory, `${member.number}.log`), 'utf8').split('\n');
      console.error([`--- member ${member.client}:`, ...lines.filter((line) => !line.includes('Slow query')).slice(-50)].join('\n'));
    }
    rmSync(this.directory, { recursive: true });
  }
}
