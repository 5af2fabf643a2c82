import type { Agent, ClientRequestArgs } from "node:http";

/**
 * Gives an agent a second pool, for requests with the option `usesPoolForWaits`. Otherwise waiters would take the connections of
 * the renewals for up to a minute, and those would have to connect behind all other waiters.
 */
export function withPoolForWaits<T extends Agent>(agent: T): T {
  const nameOf = agent.getName.bind(agent);
  agent.getName = (options?: ClientRequestArgs & { usesPoolForWaits?: boolean }) =>
    nameOf(options) + (options?.usesPoolForWaits ? ":waits" : "");
  return agent;
}
