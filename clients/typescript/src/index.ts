export { Locked, Lost, RedlockdError, Refused, Unavailable } from "./errors.js";
export type { Ended } from "./errors.js";
export type { Lease } from "./lease.js";
export { Locks } from "./locks.js";
export type { Names } from "./locks.js";
export type { LockOptions, TakeOverOptions } from "./options.js";
export type { Fetch, Settings } from "./settings.js";
export type { Holder, LockState, SlotsState } from "./state.js";
