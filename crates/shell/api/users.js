// The methods of `db` for authentication, users and roles.

/** @import { Database } from './database.js' */
import { checked, invalid, required } from './errors.js';
import { print } from './output.js';
import { tojson } from './tojson.js';

/** @type {(db: Database, command: Doc, writeConcern?: Doc) => Doc} */
const change = (db, command, writeConcern) => checked(db._write(command, { writeConcern }));

/** @type {(document: Doc, ...names: string[]) => void} */
function requireFields(document, ...names) {
  const missing = names.find(name => document?.[name] === undefined);
  if (missing) throw invalid(`Missing required property: "${missing}"`);
}

/**
 * The server hashes passwords, so `passwordDigestor` can only confirm that.
 * @type {(fields: Doc) => Doc}
 */
function userFields({ passwordDigestor = 'server', ...fields }) {
  if (passwordDigestor !== 'server') throw invalid(`passwordDigestor: "${passwordDigestor}" is not supported by this shell`);
  return fields;
}

/** @type {Record<string, (this: Database, ...values: any[]) => any>} */
export const USER_METHODS = {
  auth(user, password) {
    required('Database.auth', user);
    const { user: name, pwd, mechanism } = typeof user === 'object' ? user : { user, pwd: password, mechanism: undefined };
    const login = { user: name, authSource: this.getName(), authMechanism: mechanism };
    try {
      this.getMongo()._logIn(mechanism === 'MONGODB-X509' ? login : { ...login, pwd: String(pwd ?? __host.password()) });
    } catch (error) {
      if (!__host.legacy) throw error;
      print(String(error));
      return 0;
    }
    return __host.legacy ? 1 : { ok: 1 };
  },
  logout() {
    this.getMongo()._logIn({});
    return { ok: 1 };
  },
  createUser(document, writeConcern) {
    requireFields(document, 'user', 'roles', ...(this.getName() === '$external' ? [] : ['pwd']));
    const { user, ...fields } = document;
    const reply = change(this, { createUser: user, ...userFields(fields) }, writeConcern);
    return __host.legacy ? print(`Successfully added user: ${tojson({ user, roles: fields.roles })}`) : reply;
  },
  updateUser(name, fields, writeConcern) {
    return change(this, { updateUser: name, ...userFields(fields) }, writeConcern);
  },
  changeUserPassword(name, pwd, writeConcern) {
    return change(this, { updateUser: name, pwd }, writeConcern);
  },
  dropUser(name, writeConcern) {
    const USER_NOT_FOUND = 11;
    const reply = this._write({ dropUser: name }, { writeConcern });
    return __host.legacy ? reply.code !== USER_NOT_FOUND && Boolean(checked(reply)) : checked(reply);
  },
  dropAllUsers(writeConcern) {
    return change(this, { dropAllUsersFromDatabase: 1 }, writeConcern);
  },
  getUser(user, options) {
    return this._run({ usersInfo: { user, db: this.getName() }, ...options }).users[0] ?? null;
  },
  getUsers(options) {
    const reply = this._run({ usersInfo: 1, ...options });
    return __host.legacy ? reply.users : reply;
  },
  createRole(document, writeConcern) {
    requireFields(document, 'role', 'privileges', 'roles');
    const { role, ...fields } = document;
    return change(this, { createRole: role, ...fields }, writeConcern);
  },
  updateRole(name, fields, writeConcern) {
    return change(this, { updateRole: name, ...fields }, writeConcern);
  },
  dropRole(name, writeConcern) {
    return change(this, { dropRole: name }, writeConcern);
  },
  dropAllRoles(writeConcern) {
    return change(this, { dropAllRolesFromDatabase: 1 }, writeConcern);
  },
  getRole(role, options) {
    return this._run({ rolesInfo: { role, db: this.getName() }, ...options }).roles[0] ?? null;
  },
  getRoles(options) {
    const reply = this._run({ rolesInfo: 1, ...options });
    return __host.legacy ? reply.roles : reply;
  },
};

for (const [field, commands] of Object.entries({
  roles: ['grantRolesToUser', 'revokeRolesFromUser', 'grantRolesToRole', 'revokeRolesFromRole'],
  privileges: ['grantPrivilegesToRole', 'revokePrivilegesFromRole'],
})) {
  for (const command of commands) {
    USER_METHODS[command] = function (name, list, writeConcern) {
      return change(this, { [command]: name, [field]: list }, writeConcern);
    };
  }
}
