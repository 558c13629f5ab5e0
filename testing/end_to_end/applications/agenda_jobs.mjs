// Two Agenda workers that compete for jobs and are woken by a change stream.
import { MongoBackend, MongoChangeStreamNotificationChannel } from '@agendajs/mongo-backend';
import { Agenda } from 'agenda';
import { MongoClient } from 'mongodb';
import { show, until, uri } from './scenario.mjs';

const runs = [];
async function worker(name) {
  const db = (await MongoClient.connect(uri)).db();
  const notificationChannel = new MongoChangeStreamNotificationChannel({ db });
  const agenda = new Agenda({ name, backend: new MongoBackend({ mongo: db }), notificationChannel, processEvery: 500 });
  agenda.define('count', async (job) => void runs.push(job.attrs.data.number));
  agenda.define('fail', () => Promise.reject(new Error('out of paper')));
  agenda.define('report', async () => {});
  await agenda.ready;
  return agenda;
}

const [a, b] = [await worker('a'), await worker('b')];
const jobs = async (name) => (await a.queryJobs({ name })).jobs;
for (let number = 0; number < 20; number++) await a.now('count', { number });
await Promise.all([a.start(), b.start()]);
for (let number = 20; number < 40; number++) await b.now('count', { number });
await until(async () => (await jobs('count')).filter((job) => job.lastFinishedAt).length === 40);
show('each job ran once', runs.sort((left, right) => left - right));

await a.now('fail');
await until(async () => (await jobs('fail'))[0].failedAt);
show('failed', (await jobs('fail')).map((job) => [job.failReason, job.failCount]));

for (const agenda of [a, b]) await agenda.every('1 hour', 'report', {}, { skipImmediate: true });
for (const text of ['first', 'second']) await a.create('report', { id: 7, text }).unique({ 'data.id': 7 }).schedule('in 1 day').save();
show('repeating and unique', (await jobs('report')).map((job) => [job.repeatInterval ?? null, job.data]).sort());
show('disabled', await a.disable({ name: 'report' }));
show('overview', (await a.getJobsOverview()).sort((left, right) => left.name.localeCompare(right.name)));
show('cancelled', await b.cancel({ name: 'report' }));
await Promise.all([a.stop(), b.stop()]);
process.exit(0);
