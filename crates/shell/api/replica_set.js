// `rs`

/** @import { Database } from './database.js' */
import { invalid, lacks, required } from './errors.js';

/** @type {(current: () => Database) => Doc} */
export function replicaSet(current) {
  /** @type {(command: Doc) => Doc} */
  const admin = command => current().adminCommand(command);
  const conf = () => current().getSiblingDB('admin')._run({ replSetGetConfig: 1 }).config;
  /** @type {(config: Doc, base: Doc, options?: Doc) => Doc} The version makes the change fail if `base` is no longer current. */
  const replace = (config, { version, protocolVersion }, options) =>
    admin({ replSetReconfig: { protocolVersion, ...config, version: version + 1 }, ...options });
  /** @type {(member: string | Doc, arbiterOnly?: boolean) => Doc} */
  const add = (member, arbiterOnly) => {
    required('rs.add', member);
    const config = conf();
    const _id = Math.max(...config.members.map((/** @type {Doc} */ it) => it._id)) + 1;
    config.members.push({
      _id,
      ...(typeof member === 'string' ? { host: member } : member),
      ...(arbiterOnly && { arbiterOnly }),
    });
    return replace(config, config);
  };
  /** @type {Record<string, (...values: any[]) => any>} */
  const rs = {
    initiate: config => admin({ replSetInitiate: config ?? {} }),
    status: () => admin({ replSetGetStatus: 1 }),
    conf,
    config: conf,
    reconfig(config, options) {
      required('rs.reconfig', config);
      return replace(config, conf(), options);
    },
    add,
    addArb: host => add(host, true),
    remove(host) {
      const config = conf();
      const members = config.members.filter((/** @type {Doc} */ it) => it.host !== host);
      if (members.length === config.members.length) throw invalid(`${host} is not a member of the replica set`);
      return replace({ ...config, members }, config);
    },
    stepDown: (seconds = 60, catchUp) =>
      admin({ replSetStepDown: seconds, ...(catchUp !== undefined && { secondaryCatchUpPeriodSecs: catchUp }) }),
    freeze: seconds => admin({ replSetFreeze: seconds }),
    syncFrom: host => admin({ replSetSyncFrom: host }),
    hello: () => current().hello(),
    isMaster: () => current().isMaster(),
    secondaryOk: () => current().setSecondaryOk(),
    slaveOk: () => current().setSecondaryOk(),
    printReplicationInfo: () => current().printReplicationInfo(),
    printSecondaryReplicationInfo: () => current().printSecondaryReplicationInfo(),
    printSlaveReplicationInfo: () => current().printSecondaryReplicationInfo(),
  };
  lacks(rs, 'rs.', 'reconfigForPSASet');
  return rs;
}
