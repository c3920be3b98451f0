// What the signed-in account may read. The cluster filters lists, but refuses a range of keys that is too wide.

/** @typedef {{ account: string, unlimited: boolean, permissions: string[] }} Identity The response of `access/who-am-i`. */

/** The areas that the history covers. */
const RECORD_AREAS = ["keys", "networks", "workers", "pools", "settings", "members", "access"];

/** A scope is `{ name, isPrefix }`: one name, or all names that start with it. */
export const prefixScope = (name) => ({ name, isPrefix: true });

export const covers = (scope, { name, isPrefix }) => (scope.isPrefix ? name.startsWith(scope.name) : !isPrefix && name === scope.name);

/** Sorts scopes, and drops those that another one covers. */
function distinct(scopes) {
  const sorted = scopes.sort((one, other) => (one.name === other.name ? other.isPrefix - one.isPrefix : one.name < other.name ? -1 : 1));
  return sorted.filter((scope, at) => !sorted.slice(0, at).some((earlier) => covers(earlier, scope)));
}

export class Access {
  #permissions;

  /** @param {Identity} identity Every right includes reading. */
  constructor({ account, unlimited, permissions }) {
    this.account = account;
    this.#permissions = (unlimited ? ["read all"] : permissions).map((text) => {
      const [, area, names = "*"] = text.match(/^\w+ (\w+)(?::(.*))?$/s);
      return { area, scope: names.endsWith("*") ? prefixScope(names.slice(0, -1)) : { name: names, isPrefix: false } };
    });
  }

  /** The readable names of an area. */
  scopes(area) {
    const own = this.#permissions.filter((it) => it.area === area || it.area === "all").map((it) => it.scope);
    const ofNetworks = area === "keys" ? this.scopes("networks") : [];
    return distinct([...own, ...ofNetworks.map(({ name, isPrefix }) => prefixScope(`networks/${name}${isPrefix ? "" : "/"}`))]);
  }

  /** The readable keys that start with a prefix. */
  keyScopes(prefix) {
    const wanted = prefixScope(prefix);
    const scopes = this.scopes("keys");
    return scopes.some((it) => covers(it, wanted)) ? [wanted] : scopes.filter((it) => covers(wanted, it));
  }

  /**
   * @param {string} area
   * @param {string} name
   */
  reads(area, name) {
    return this.scopes(area).some((scope) => covers(scope, { name, isPrefix: false }));
  }

  readsAny(area) {
    return this.scopes(area).length > 0;
  }

  readsAll(area) {
    return this.scopes(area).some(({ name }) => name === "");
  }

  readsEverything() {
    return RECORD_AREAS.every((area) => this.readsAll(area));
  }
}
