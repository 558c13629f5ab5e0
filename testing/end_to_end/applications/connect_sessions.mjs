// Two Express servers that share their sessions through connect-mongo.
import { once } from 'node:events';
import { promisify } from 'node:util';
import MongoStore from 'connect-mongo';
import express from 'express';
import session from 'express-session';
import { show, uri } from './scenario.mjs';

async function start() {
  const store = MongoStore.create({ mongoUrl: uri, stringify: false });
  const app = express().use(session({ store, secret: 'scenario', resave: false, saveUninitialized: false, cookie: { maxAge: 600000 } }));
  app.get('/visit', (request, response) => response.json((request.session.visits = (request.session.visits ?? 0) + 1)));
  app.get('/read', (request, response) => response.json(request.session.visits ?? null));
  app.get('/logout', (request, response) => request.session.destroy(() => response.json('bye')));
  const http = app.listen(0, '127.0.0.1');
  await once(http, 'listening');
  return { store, url: `http://127.0.0.1:${http.address().port}` };
}

function browser() {
  let cookie = '';
  return async ({ url }, path) => {
    const response = await fetch(url + path, { headers: { cookie } });
    cookie = response.headers.get('set-cookie')?.split(';')[0] ?? cookie;
    return response.json();
  };
}

const [a, b] = [await start(), await start()];
const call = (method, ...values) => promisify(a.store[method]).call(a.store, ...values);
const [ada, bob] = [browser(), browser()];
show('visits', [await ada(a, '/visit'), await ada(b, '/visit'), await bob(b, '/visit'), await ada(a, '/read')]);
show('stored', [await call('length'), (await call('all')).map(({ visits }) => visits).sort()]);
show('logout', [await ada(b, '/logout'), await ada(a, '/read'), await bob(a, '/read')]);
await call('set', 'old', { cookie: { expires: new Date(0) } });
show('expired', await call('get', 'old'));
await call('clear');
show('cleared', await bob(b, '/read'));
process.exit(0);
