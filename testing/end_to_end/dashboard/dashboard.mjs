// What an operator sees in a browser, and in a terminal, while a cluster loses its leader, and then the member that the page asks.
// node dashboard.mjs CHROMIUM, with the program's path in CSTORE.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { MongoClient } from 'mongodb';
import { chromium } from 'playwright-core';
import { Cluster, until } from './cluster.mjs';

/** Names that would be seen to work if they ever were HTML. */
const COLLECTION = '<img src=x onerror="document.title=1">';
const APPLICATION = '<b id=injected>application</b>';
const PATIENCE = 60_000;
const executable = process.env.CSTORE;

async function open(browser, address, options = {}) {
  const page = await browser.newPage(options);
  page.setDefaultTimeout(PATIENCE);
  page.errors = [];
  page.on('console', (message) => message.type() === 'error' && page.errors.push(message.text()));
  page.on('pageerror', (error) => page.errors.push(String(error)));
  await page.goto(`http://${address}/`);
  return page;
}

/** Waits until an element has such a text. */
const shows = (page, selector, text) => page.locator(selector).filter({ hasText: text }).first().waitFor();

async function picture(page, name) {
  if (process.env.SCREENSHOTS) await page.screenshot({ path: path.join(process.env.SCREENSHOTS, `${name}.png`), fullPage: true });
}

/** Each percentile has its own colour, which is the same in the legend and in the chart. */
async function checkLegends(page) {
  for (const chart of ['#writes', '#reads']) {
    await page.locator(`${chart} path.line`).nth(2).waitFor({ state: 'attached' });
    const [legend, lines] = await page.locator(chart).evaluate((root) => {
      const colours = (selector, property) => [...root.querySelectorAll(selector)].map((node) => globalThis.getComputedStyle(node)[property]);
      return [colours('.legend li', 'borderLeftColor'), colours('path.line', 'stroke')];
    });
    assert.equal(new Set(legend).size, 3, `${chart}: ${legend}`);
    assert.deepEqual(legend, lines);
  }
}

/** Writes and reads until it is told to stop; errors while nobody leads are the driver's business. */
function work(client) {
  const collection = client.db('shop').collection(COLLECTION);
  let stopped = false;
  const done = (async () => {
    for (let number = 0; !stopped; number += 1) {
      try {
        await collection.insertOne({ number });
        await collection.findOne({ number });
      } catch {
        // The next one will tell.
      }
    }
  })();
  return async () => {
    stopped = true;
    await done;
  };
}

/** `cstore top` in a terminal, once it shows who leads; resolves to its exit code when it has shown the next leader. */
async function terminal(uri, leader) {
  const program = path.join(import.meta.dirname, 'top.py');
  const top = spawn('python3', [program, executable, uri, String(leader)], { stdio: ['ignore', 'pipe', 'inherit'] });
  const ended = once(top, 'exit').then(([code]) => code);
  await Promise.race([once(top.stdout, 'data'), ended]);
  return { ended };
}

async function failOver(browser) {
  const cluster = new Cluster(executable, 3);
  cluster.flags = ['--backup-to', path.join(cluster.directory, 'backups'), '--backup-wal-interval', '1s'];
  // No election may precede the kill of the leader; a long timeout tolerates short stalls.
  cluster.flags.push('--election-timeout-ms', '1000');
  let passed = false;
  let stop = async () => {};
  const client = new MongoClient(cluster.uri, { appName: APPLICATION, serverSelectionTimeoutMS: 2_000 });
  try {
    await cluster.startAll();
    const status = () => client.db('admin').command({ cstoreStatus: 1 });
    const { leader, members } = await until('three members vote', async () => {
      const found = await status();
      return found.leader !== null && found.members.filter((member) => member.voter && member.reachable).length === 3 && found;
    });
    const address = members.find((member) => member.id === leader).listen;
    const first = cluster.members.find((member) => member.client === address);
    const [asked, other] = cluster.members.filter((member) => member !== first);
    // Everything is slow, so that the page has something to tell.
    await client.db('admin').command({ profile: 0, slowms: -1 });
    await status();
    stop = work(client);
    const session = client.startSession();
    session.startTransaction();
    await client.db('shop').collection('orders').insertOne({ open: true }, { session });

    const page = await open(browser, asked.admin, { viewport: { width: 1280, height: 900 } });
    await shows(page, '#state', `leader ${leader},`);
    assert.equal(await page.locator('#members tbody tr').count(), 3);
    for (const place of ['#collections', '#slow']) await shows(page, place, COLLECTION);
    assert.doesNotMatch(await page.locator('#slow').textContent(), /cstoreStatus|hello/);
    await shows(page, '#transactions', APPLICATION);
    await page.locator('#operations path.write').waitFor({ state: 'attached' });
    assert.equal(await page.locator('main img, #injected').count(), 0, 'a name has become HTML');
    for (const [place, span] of [['#members-title', 'last 5 s'], ['#operations h2', 'last second'], ['#collections-title', 'last 5-10 s']]) {
      await shows(page, place, span);
    }
    await shows(page, '#backups tbody tr', /backups.* ago.* old.* old/);
    await checkLegends(page);
    await picture(page, 'working');

    const phone = await open(browser, asked.admin, { viewport: { width: 390, height: 800 }, colorScheme: 'dark' });
    await shows(phone, '#collections', COLLECTION);
    const [wide, shown] = await phone.evaluate('[document.documentElement.scrollWidth, window.innerWidth]');
    assert.ok(wide <= shown, `on a phone the page is ${wide} wide`);
    await checkLegends(phone);
    await picture(phone, 'phone');
    assert.deepEqual(phone.errors, []);
    await phone.close();

    const before = await page.locator('#events li.election').count();
    const top = await terminal(cluster.uri, leader);
    await cluster.kill(first);
    await shows(page, '#state', `unreachable: member ${leader}`);
    await shows(page, '#members tr.gone', address);
    await until('another member leads', async () => {
      const text = await page.locator('#state').textContent();
      return /leader \d+,/.test(text) && !text.startsWith(`leader ${leader},`);
    });
    await until('the election stands in the time line', async () => (await page.locator('#events li.election').count()) > before);
    assert.equal(await top.ended, 0);
    await picture(page, 'after-a-fail-over');
    assert.deepEqual(page.errors, []);
    assert.equal(await page.title(), 'cstore · Collection Store');

    await cluster.kill(asked);
    await shows(page, '#lost', 'has not responded since');
    await picture(page, 'lost');
    await page.locator('#lost a', { hasText: other.admin }).click();
    await shows(page, '#state', 'no leader');
    await shows(page, '#state', /unreachable: members \d+, \d+/);
    cluster.start(first);
    await shows(page, '#state', /leader \d+,/);
    passed = true;
  } finally {
    await stop();
    await client.close();
    await cluster.end(passed);
  }
}

async function token(browser) {
  const cluster = new Cluster(executable, 1);
  const file = path.join(cluster.directory, 'token');
  writeFileSync(file, 'open sesame\n', { mode: 0o600 });
  cluster.flags = ['--admin-token-file', file];
  let passed = false;
  try {
    await cluster.startAll();
    const page = await open(browser, cluster.members[0].admin);
    const answer = async (text) => {
      await page.locator('#token').fill(text);
      await page.locator('#login button').click();
    };
    await answer('wrong');
    await shows(page, '#refused', 'Invalid token');
    assert.equal(await page.locator('#members tr').count(), 0);
    await answer('open sesame');
    await shows(page, '#state', 'leader 1,');
    assert.ok(await page.locator('#backups-card').isHidden());
    passed = true;
  } finally {
    await cluster.end(passed);
  }
}

const browser = await chromium.launch({ executablePath: process.argv[2], args: ['--disable-quic'] });
try {
  await failOver(browser);
  await token(browser);
} finally {
  await browser.close();
}
console.log('the dashboard shows a fail-over, the loss of its own member, and nothing without the token');
