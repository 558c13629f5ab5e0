// Parse Server through its JavaScript SDK: unsorted lists and geo queries. Parse creates the geo indexes itself.
import { once } from 'node:events';
import { createRequire } from 'node:module';
import express from 'express';
import { MongoClient } from 'mongodb';
import { packageName, show, uri } from './scenario.mjs';

// The server initializes the CommonJS instance of its own version of the SDK.
const require = createRequire(import.meta.url);
const { ParseServer } = require(packageName);
const Parse = createRequire(require.resolve(packageName))('parse/node');

const app = express();
const http = app.listen(0, '127.0.0.1');
await once(http, 'listening');
const serverURL = `http://127.0.0.1:${http.address().port}/parse`;
const keys = { appId: 'scenario', masterKey: 'master', maintenanceKey: 'maintenance' };
const server = new ParseServer({ ...keys, databaseURI: uri, serverURL, allowClientClassCreation: true, directAccess: false });
await server.start();
app.use('/parse', server.app);

const point = (latitude, longitude) => new Parse.GeoPoint(latitude, longitude);
const places = () => new Parse.Query('Place');
const list = async (label, query) => show(label, (await query.find()).map((object) => object.get('name')));

const saved = {};
for (const [name, latitude, longitude] of [
  ['Paris', 48.8566, 2.3522],
  ['Suva', -18.1416, 178.4419],
  ['Berlin', 52.52, 13.405],
  ['London', 51.5072, -0.1276],
  ['Apia', -13.8507, -171.7514],
  ['Potsdam', 52.3906, 13.0645],
  ['Longyearbyen', 78.2232, 15.6267],
  ['Hamburg', 53.5511, 9.9937],
]) {
  saved[name] = await new Parse.Object('Place').save({ name, location: point(latitude, longitude), north: latitude > 0 });
}
// Object ids are random, so these lists show the insertion order.
await list('unsorted', places());
await list('unsorted page', places().equalTo('north', true).skip(2).limit(3));
await saved.Suva.save({ note: 'x'.repeat(5000) });
await list('unsorted after an update', places());

const here = point(52, 13);
const areas = {
  withinGeoBox: () => places().withinGeoBox('location', point(48, -1), point(54, 10)),
  withinPolygon: () => places().withinPolygon('location', [[0, 45], [20, 50], [10, 60]]),
  'withinKilometers, unsorted': () => places().withinKilometers('location', here, 900, false),
};
for (const [label, query] of Object.entries(areas)) await list(`${label}, no index`, query());

// The first `near` fails for lack of an index. Parse recognizes the error message, creates a `2d` index and retries.
await list('near', places().near('location', here));
await list('near, page', places().near('location', here).notEqualTo('name', 'Berlin').skip(1).limit(3));
await list('near, sorted by name', places().withinKilometers('location', here, 300).descending('name'));
await list('withinKilometers', places().withinKilometers('location', here, 900));
await list('withinMiles across the antimeridian', places().withinMiles('location', point(-16, -179), 1000));
await list('withinRadians of the pole', places().withinRadians('location', point(90, 0), 0.66));
show('count withinKilometers', await places().withinKilometers('location', here, 300).count());
// Without a sort, the order of these matches would depend on the cells of the index.
for (const [label, query] of Object.entries(areas)) await list(`${label}, indexed`, query().ascending('name'));
const geoNear = { near: [13, 52], spherical: true, distanceField: 'km', distanceMultiplier: 6371, query: { north: true } };
const distances = await places().aggregate([{ $geoNear: geoNear }], { useMasterKey: true });
show('$geoNear', distances.map(({ name, km }) => [name, km.toFixed(3)]));

await saved.Paris.save({ location: point(52.01, 13) });
await saved.Potsdam.destroy();
await list('near, after a move and a deletion', places().near('location', here).limit(3));

const region = (name, corners) => new Parse.Object('Region').save({ name, area: new Parse.Polygon(corners) });
await region('Germany', [[47, 6], [47, 15], [55, 15], [55, 6]]);
await region('Brandenburg', [[51, 11], [53.5, 11], [53.5, 14.8], [51, 14.8]]);
await region('France', [[42, -5], [42, 8], [51, 8], [51, -5]]);
const crossed = region('Crossed', [[0, 0], [2, 2], [2, 0], [0, 2]]);
show('self-intersecting polygon', await crossed.then(() => 'saved', (error) => error.code));
for (const position of [here, point(49, 7), point(0, 0)]) {
  await list('polygonContains', new Parse.Query('Region').polygonContains('area', position).ascending('name'));
}

const database = (await MongoClient.connect(uri)).db();
for (const name of ['Place', 'Region']) show('indexes', await database.collection(name).indexes());
process.exit(0);
