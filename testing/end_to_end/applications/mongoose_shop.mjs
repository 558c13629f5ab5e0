// Mongoose: schemas with indexes, population, discriminators, versioning, transactions, cursors and change streams.
import { once } from 'node:events';
import { failure, packageName, show, uri } from './scenario.mjs';

const { default: mongoose } = await import(packageName);
const { Schema } = mongoose;
await mongoose.connect(uri);
const customerSchema = new Schema({ email: String, name: String, credit: Schema.Types.Decimal128, tags: [String] });
customerSchema.index({ email: 1 }, { unique: true, collation: { locale: 'en', strength: 2 } });
customerSchema.virtual('orders', { ref: 'Order', localField: '_id', foreignField: 'customer', count: true });
const orderSchema = new Schema(
  { number: Number, customer: { type: Schema.Types.ObjectId, ref: 'Customer' }, note: String, lines: [{ item: String, count: Number }] },
  { timestamps: true, optimisticConcurrency: true },
);
orderSchema.index({ note: 'text', 'lines.item': 'text' }, { weights: { note: 3 } });
orderSchema.index({ createdAt: 1 }, { expires: '30d' });
const Customer = mongoose.model('Customer', customerSchema);
const Order = mongoose.model('Order', orderSchema);
const Gift = Order.discriminator('Gift', new Schema({ code: { type: String, unique: true } }));
for (const model of [Customer, Order, Gift]) await model.init();

const [ada, emile] = await Customer.create(
  [{ email: 'ada@example.com', name: 'Ada', credit: '10.50' }, { email: 'emile@example.com', name: 'Émile', credit: '0' }],
  { ordered: true },
);
show('duplicate', await failure(Customer.create({ email: 'ADA@example.com' }), ({ code, keyPattern }) => [code, keyPattern]));
await Order.insertMany([
  { number: 1, customer: ada, note: 'green tea', lines: [{ item: 'teapot', count: 1 }, { item: 'tea', count: 4 }] },
  { number: 2, customer: emile, note: 'coffee beans, no tea please', lines: [{ item: 'coffee', count: 2 }] },
]);
await Gift.create({ number: 3, customer: ada, code: 'X', lines: [{ item: 'tea', count: 1 }] });
show('populated', (await Order.find().sort('-number').populate('customer')).map((it) => [it.number, it.customer.name, it.__t]));
show('counted', (await Customer.find().collation({ locale: 'fr' }).sort('name').populate('orders')).map((it) => [it.name, it.orders]));

const [first, stale] = [await Order.findOne({ number: 1 }), await Order.findOne({ number: 1 })];
first.lines.pull(first.lines[0]);
await first.save();
stale.note = 'black tea';
show('stale save', await failure(stale.save(), ({ name }) => name));

const stream = Customer.watch([{ $match: { operationType: 'update' } }], { fullDocument: 'updateLookup' });
await once(stream, 'resumeTokenChanged');
const changed = once(stream, 'change');
const pay = (session) => Customer.updateOne({ _id: ada._id }, { $inc: { credit: '-0.25' }, $addToSet: { tags: 'paid' } }, { session });
const declined = mongoose.connection.transaction((session) => pay(session).then(() => Promise.reject(new Error('declined'))));
show('aborted', await failure(declined, ({ message }) => message));
await mongoose.connection.transaction(pay);
const [{ fullDocument }] = await changed;
show('change', [fullDocument.credit, fullDocument.tags]);
await stream.close();

const bulk = await Order.bulkWrite([
  { updateMany: { filter: {}, update: { $inc: { 'lines.$[line].count': 1 } }, arrayFilters: [{ 'line.item': 'tea' }] } },
  { updateOne: { filter: { number: 4 }, update: { note: 'tea' }, upsert: true } },
  { deleteOne: { filter: { number: 9 } } },
]);
show('bulk', [bulk.matchedCount, bulk.modifiedCount, bulk.upsertedCount, bulk.deletedCount]);
const search = Order.aggregate().match({ $text: { $search: 'tea' } }).project({ _id: 0, number: 1, customer: 1 });
search.lookup({ from: 'customers', localField: 'customer', foreignField: '_id', as: 'customer' });
search.addFields({ customer: '$customer.name' }).sort({ score: { $meta: 'textScore' }, number: 1 });
show('search', await search.facet({ page: [{ $limit: 3 }], total: [{ $count: 'count' }] }));
for await (const order of Order.find().sort('number').cursor({ batchSize: 2 })) show('cursor', order.lines.map(({ count }) => count));

await Customer.collection.createIndex({ name: 1 });
show('indexes dropped', await Customer.syncIndexes());
show('indexes to change', await Customer.diffIndexes());
await mongoose.disconnect();
