//! Requests that wait for a lock, in order of arrival over all gateways.
//!
//! `wait` is the loop of one request. It takes a position in the lock's `queue`, and tries whenever
//! it is the oldest and the lock may be free. After a release, `handover` wakes the next request,
//! here or in another gateway. A writer that waits for readers keeps new ones out with a
//! `hold_back`. `requests` lets a release end a request that still waits with its lease id. Behind a
//! gateway that has failed, a short wait gets `overtime`.
//!
//! A request without `wait` has to `give_way` to waiters. It learns its error from a `forecast`. A
//! reader may have to `outwait` a hold-back.
//!
//! A gateway without a quorum makes no claim on a lock, nor does a request that waits for its own
//! lease. Before an attempt, a set moves to the queue of any of its locks that has an older
//! request.

mod forecast;
mod give_way;
pub(super) mod hold_back;
mod outwait;
mod overtime;
mod wait;
